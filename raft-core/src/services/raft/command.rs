//! The text of a command, which the log, the disk, the messages to other nodes and the state machine share.

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use traitwire::codegen::Verbatim;

/// A command to the state machine: any JSON value. Its text is kept as it arrived, and shared between clones.
#[derive(Clone)]
pub struct Command {
    /// Commands that arrive together share one buffer. They also leave the log at nearly the same time.
    buffer: Arc<String>,
    range: Range<usize>,
}

impl Command {
    /// Creates a command from its JSON text.
    ///
    /// # Errors
    /// If the text is not valid JSON.
    pub fn from_json(json: String) -> Result<Self, serde_json::Error> {
        RawValue::from_string(json).map(Self::from)
    }

    /// Creates a command from a value.
    ///
    /// # Errors
    /// If the value has no JSON form, such as a map whose keys are not strings.
    pub fn new<T: Serialize + ?Sized>(value: &T) -> Result<Self, serde_json::Error> {
        serde_json::value::to_raw_value(value).map(Self::from)
    }

    /// Copies commands into one shared buffer, and yields a `Command` for each, in order. Each is given as pieces of
    /// text that are joined, such as `["[1,", "2]"]` for `[1,2]`. The joined text must be JSON, which is not checked.
    #[doc(hidden)]
    pub fn pack<'a, const PARTS: usize>(
        commands: impl Iterator<Item = [&'a str; PARTS]> + Clone,
    ) -> impl Iterator<Item = Self> {
        let mut buffer = String::with_capacity(commands.clone().flatten().map(str::len).sum());
        buffer.extend(commands.clone().flatten());
        let buffer = Arc::new(buffer);
        let mut end = 0;
        commands.map(move |parts| {
            let start = end;
            end += parts.into_iter().map(str::len).sum::<usize>();
            Self { buffer: buffer.clone(), range: start..end }
        })
    }

    /// Its JSON text.
    pub fn json(&self) -> &str {
        &self.buffer[self.range.clone()]
    }

    /// The length of its text.
    pub fn bytes(&self) -> usize {
        self.range.len()
    }
}

impl From<Box<RawValue>> for Command {
    fn from(raw: Box<RawValue>) -> Self {
        let json = Box::<str>::from(raw).into_string();
        Self { range: 0..json.len(), buffer: Arc::new(json) }
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.json())
    }
}

impl PartialEq for Command {
    fn eq(&self, other: &Self) -> bool {
        // Clones share their text, which then need not be read.
        std::ptr::eq(self.json(), other.json()) || self.json() == other.json()
    }
}

impl Serialize for Command {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Verbatim(self.json()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Box::<RawValue>::deserialize(deserializer).map(Self::from)
    }
}

impl JsonSchema for Command {
    fn schema_name() -> Cow<'static, str> {
        "Command".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({
            "description": "A command to the state machine: any JSON value, passed on as it is.",
        })
    }
}
