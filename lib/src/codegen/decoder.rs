//! Lets a check decode replies and errors as the stub does, although it has only descriptors.
//!
//! Descriptors cannot get more fields. So the function that returns a message's schema also leaves a decoder in its
//! generator, if that has a slot for one. `ServiceExtensions` travel the same way.

use std::sync::OnceLock;

use schemars::generate::SchemaSettings;
use schemars::transform::Transform;
use schemars::{Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use traitwire_schema::SchemaOf;

/// Decodes JSON as some type, and drops the value.
pub(crate) type Decoder = fn(&str) -> serde_json::Result<()>;

/// The decoder of the type that has this schema. `None` if the descriptor was written by hand.
pub(crate) fn decoder_of(schema: SchemaOf) -> Option<Decoder> {
    let mut generator = SchemaSettings::default().with_transform(Slot::default()).into_generator();
    schema(&mut generator);
    Slot::find(&generator)?.0.get().copied()
}

pub(super) fn offer<T: DeserializeOwned>(generator: &SchemaGenerator) {
    if let Some(slot) = Slot::find(generator) {
        slot.fill(|json| serde_json::from_str::<T>(json).map(drop));
    }
}

#[derive(Clone, Default)]
struct Slot(OnceLock<Decoder>);

impl Slot {
    fn find(generator: &SchemaGenerator) -> Option<&Self> {
        generator.settings().transforms.iter().find_map(|transform| transform.downcast_ref())
    }

    fn fill(&self, decoder: Decoder) {
        self.0.get_or_init(|| decoder);
    }
}

impl Transform for Slot {
    fn transform(&mut self, _: &mut Schema) {}
}
