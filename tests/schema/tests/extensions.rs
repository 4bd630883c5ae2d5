//! The extensions of descriptors, offered as generated code offers them.

use schemars::SchemaGenerator;
use serde_json::json;
use traitwire_schema::{MethodDescriptor, ServiceDescriptor, ServiceExtensions, schema_of};

use crate::common::{METHOD, SERVICE};

const BOOK: MethodDescriptor = MethodDescriptor {
    arguments: |generator| {
        ServiceExtensions::default().with_versions(2, 3).with_state(schema_of::<bool>).offer("Seats", generator);
        schema_of::<String>(generator)
    },
    ..METHOD
};

const SEATS: ServiceDescriptor = ServiceDescriptor { name: "Seats", is_replicated: true, methods: &[&BOOK], ..SERVICE };

#[test]
fn a_descriptor_finds_its_extensions() {
    let extensions = SEATS.extensions();
    assert_eq!((extensions.oldest(), extensions.version()), (2, 3));
    assert_eq!(extensions.state().unwrap()(&mut SchemaGenerator::default()), json!({ "type": "boolean" }));
}

#[test]
fn schemas_of_messages_do_not_contain_them() {
    let mut generator = SchemaGenerator::default();
    assert_eq!((BOOK.arguments)(&mut generator), json!({ "type": "string" }));
    assert!(generator.definitions().is_empty());
}

#[test]
fn descriptors_that_are_written_by_hand_have_the_defaults() {
    for methods in [&[][..], &[&METHOD], &[&BOOK]] {
        let extensions = ServiceDescriptor { methods, ..SERVICE }.extensions();
        assert_eq!((extensions.oldest(), extensions.version(), extensions.state().is_some()), (1, 1, false));
        assert_eq!(extensions.keep_keys().as_secs(), 86_400);
    }
}

#[test]
fn a_version_is_named_after_the_prefix_or_else_the_trait() {
    assert_eq!(SEATS.version_name(), "Seats");
    assert_eq!(ServiceDescriptor { prefix: "hall", ..SEATS }.version_name(), "hall");
}
