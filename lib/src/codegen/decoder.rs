//! Lets a check decode replies and errors as the stub does, although it has only descriptors.

use schemars::SchemaGenerator;
use serde::de::DeserializeOwned;
use traitwire_schema::SchemaOf;

use crate::json::slot;

/// Decodes JSON as some type, and drops the value.
pub(crate) type Decoder = fn(&str) -> serde_json::Result<()>;

/// The decoder of the type that has this schema. `None` if the descriptor was written by hand.
pub(crate) fn decoder_of(schema: SchemaOf) -> Option<Decoder> {
    slot::take(schema)
}

pub(super) fn offer<T: DeserializeOwned>(generator: &SchemaGenerator) {
    slot::offer::<Decoder>(generator, |json| serde_json::from_str::<T>(json).map(drop));
}
