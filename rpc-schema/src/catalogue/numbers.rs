//! The numbers of the fields of gRPC services, as `schema bless` records them: in a file that the program contains, and
//! in the contract.
//!
//! ```json
//! { "format": 1, "services": { "shop.v1.Shop": {
//!     "methods": { "Order": "OrderRequest Receipt" },
//!     "types": {
//!         "OrderRequest": { "fields": { "items": "1 repeated string" }, "reserved": { "2": "coupon" } },
//!         "Receipt": { "fields": { "cents": "1 uint64" } }
//! } } } }
//! ```
//!
//! That file is called a *file of numbers*.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::SchemaError;

/// The format of a file of numbers.
const FORMAT: u32 = 1;

/// The file that the option `numbers` names. Several services can share one.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NumbersFile {
    format: u32,
    /// By their full names.
    pub(crate) services: BTreeMap<String, ServiceNumbers>,
}

/// The Protobuf messages and enums of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ServiceNumbers {
    /// The request, the response and any error of each method and alias, separated by spaces.
    pub(crate) methods: BTreeMap<String, String>,
    pub(crate) types: BTreeMap<String, TypeNumbers>,
}

/// A message or an enum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TypeNumbers {
    /// By their names in JSON.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) fields: BTreeMap<String, Numbered>,
    /// The numbers of removed fields, with the names that they had.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) reserved: BTreeMap<u32, String>,
}

/// The number and the type of a field, written as `1 repeated string`. A value of an enum has no type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Numbered {
    pub(crate) number: u32,
    pub(crate) type_text: String,
}

/// What a contract records about a service that uses more than JSON and streams of replies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Protocols {
    /// The methods whose callers send streams.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) client_streams: BTreeSet<String>,
    /// The full name of the service in gRPC, and its numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) grpc: Option<(String, ServiceNumbers)>,
}

impl Protocols {
    /// Their key among the types of a contract. Names of types contain no dots.
    pub(crate) fn key(prefix: &str, name: &str) -> String {
        if prefix.is_empty() { format!("{name}.protocols") } else { format!("{prefix}.{name}.protocols") }
    }
}

impl NumbersFile {
    /// Reads the text of the file `name`. An empty one has no numbers yet.
    pub(crate) fn parse(name: &str, text: &str) -> Result<Self, SchemaError> {
        // The compiler embeds the file as it is, with its byte order mark.
        let text = crate::text::decode(text.as_bytes());
        let text = text.map_err(|error| SchemaError::Document(format!("{name}: {error}")))?;
        if text.trim().is_empty() {
            return Ok(Self { format: FORMAT, services: BTreeMap::new() });
        }
        let invalid = |error| {
            SchemaError::Document(format!(
                "{name} is not a valid file of numbers: {error}; restore it from its history"
            ))
        };
        // The format is checked first, because a file of another format may not parse.
        let document: Value = serde_json::from_str(&text).map_err(invalid)?;
        if let Some(found) = document.get("format").and_then(Value::as_u64)
            && found != u64::from(FORMAT)
        {
            return Err(SchemaError::Document(format!("{name} has format {found}; this binary reads format {FORMAT}")));
        }
        serde_json::from_str(&text).map_err(invalid)
    }

    pub(crate) fn to_text(&self) -> String {
        format!("{:#}\n", serde_json::json!(self))
    }
}

impl Numbered {
    /// `repeated`, a map with the type of its keys, or nothing.
    pub(crate) fn label(&self) -> &str {
        self.type_text.rsplit_once(' ').map_or("", |(label, _)| label)
    }

    /// The type without its label.
    pub(crate) fn element(&self) -> &str {
        self.type_text.rsplit(' ').next().unwrap_or_default()
    }
}

impl TryFrom<String> for Numbered {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let (number, type_text) = text.split_once(' ').unwrap_or((&text, ""));
        let number = number.parse().map_err(|_| format!("`{text}` does not begin with the number of a field"))?;
        Ok(Self { number, type_text: type_text.to_owned() })
    }
}

impl From<Numbered> for String {
    fn from(Numbered { number, type_text }: Numbered) -> Self {
        format!("{number} {type_text}").trim_end().to_owned()
    }
}
