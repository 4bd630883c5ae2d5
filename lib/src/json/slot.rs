//! Carries a function of a message's type to code that has only the descriptor of its method.
//!
//! Descriptors cannot get more fields. So the function that returns a message's schema also leaves such functions in
//! its generator, if that has a slot for them. `ServiceExtensions` travel the same way.

use std::sync::OnceLock;

use schemars::generate::SchemaSettings;
use schemars::transform::Transform;
use schemars::{Schema, SchemaGenerator};
use traitwire_schema::SchemaOf;

#[derive(Clone)]
struct Slot<T>(OnceLock<T>);

impl<T: Clone + Send + 'static> Transform for Slot<T> {
    fn transform(&mut self, _: &mut Schema) {}
}

/// What the type with this schema offers. `None` if the descriptor was written by hand.
pub(crate) fn take<T: Clone + Send + 'static>(schema: SchemaOf) -> Option<T> {
    let mut generator = SchemaSettings::default().with_transform(Slot::<T>(OnceLock::new())).into_generator();
    schema(&mut generator);
    find::<T>(&generator)?.get().cloned()
}

/// Leaves `offered` in the generator, if that has a slot for it.
pub(crate) fn offer<T: Clone + Send + 'static>(generator: &SchemaGenerator, offered: T) {
    if let Some(slot) = find::<T>(generator) {
        slot.get_or_init(|| offered);
    }
}

fn find<T: Clone + Send + 'static>(generator: &SchemaGenerator) -> Option<&OnceLock<T>> {
    let slot: &Slot<T> = generator.settings().transforms.iter().find_map(|transform| transform.downcast_ref())?;
    Some(&slot.0)
}
