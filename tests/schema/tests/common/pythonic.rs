//! A catalogue whose names and doc comments mean something in Python.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use traitwire_schema::{Catalogue, ErrorDescriptor, MethodDescriptor, ServiceDescriptor, schema_of};

use super::{METHOD, SERVICE};

const TEXT: &str = "\"\"\"; raise SystemExit(\"\"\" \\N \\x ' \0 \u{202e} \\\"";

#[derive(JsonSchema)]
#[schemars(description = TEXT)]
struct Client {
    #[schemars(description = TEXT)]
    from: u8,
    #[schemars(rename = "self")]
    own: u8,
    timeout: u8,
    #[schemars(rename = "a\"\"\"\\\n")]
    quotes: u8,
    list: Vec<Any>,
    headers: Option<BTreeMap<u8, Mapping>>,
}

/// An alias that contains itself.
#[derive(JsonSchema)]
#[schemars(untagged)]
enum Any {
    List(Vec<Any>),
    Other(Option<Exception>),
}

/// Its fields have the names of their types.
#[derive(JsonSchema)]
struct Mapping {
    str: String,
    list: Vec<String>,
    more: Vec<String>,
    #[schemars(flatten)]
    kind: Kind,
}

#[derive(JsonSchema)]
#[schemars(tag = "kind")]
enum Kind {
    Leaf,
    Branch { next: Box<Mapping> },
}

#[derive(JsonSchema)]
#[schemars(description = TEXT)]
enum Exception {
    #[schemars(rename = "\"\"\"\\", description = TEXT)]
    Quotes,
}

const IMPORT: MethodDescriptor = MethodDescriptor {
    name: "close.import",
    docs: TEXT,
    deprecated: Some(TEXT),
    arguments: schema_of::<Client>,
    reply: schema_of::<Client>,
    error: Some(ErrorDescriptor::new(schema_of::<Exception>)),
    ..METHOD
};

const CLOSE: ServiceDescriptor = ServiceDescriptor {
    name: "Close",
    prefix: "close",
    docs: TEXT,
    methods: &[
        &MethodDescriptor { name: "close.list", ..IMPORT },
        &MethodDescriptor { name: "close.str", ..IMPORT },
        &MethodDescriptor { name: "close.__init__", ..IMPORT },
        &IMPORT,
    ],
    ..SERVICE
};

pub(crate) fn pythonic() -> Catalogue {
    Catalogue::new(&[&CLOSE]).expect("there are no conflicts")
}
