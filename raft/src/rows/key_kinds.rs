//! Tells the schema of a state how the keys of its tables are stored, for a contract.
//!
//! `JsonSchema` for a table cannot ask its key, because it does not require `Key`, and a generic type of a user may
//! rely on that. `Serialize` does require it. So the default of the state is serialized first, and its tables leave the
//! kinds of their keys here.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::marker::PhantomData;

use schemars::{Schema, SchemaGenerator};
use serde::Serialize;
use traitwire::codegen::{SchemaOf, key_kind};

thread_local! {
    /// The kinds of keys by the names of their types. Set while this thread describes a state.
    static KINDS: RefCell<Option<BTreeMap<&'static str, String>>> = const { RefCell::new(None) };
}

/// Notes the kind of `K`, if a state is being described.
pub(crate) fn note<K>(kind: fn() -> String) {
    KINDS.with_borrow_mut(|kinds| {
        if let Some(kinds) = kinds {
            kinds.insert(type_name::<K>(), kind());
        }
    });
}

/// Adds the kind of `K` to the schema of a table, if it has been noted.
pub(crate) fn record<K>(table: &mut Schema) {
    if let Some(kind) = KINDS.with_borrow(|kinds| kinds.as_ref()?.get(type_name::<K>()).cloned()) {
        key_kind::record(table, kind);
    }
}

/// For generated code: the type that the option `state` names.
///
/// `DeclaredState::<S>::schema` is the inherent function if `S` has a default, and otherwise that of
/// [`WithoutDefault`].
#[derive(Debug)]
pub struct DeclaredState<S>(PhantomData<S>);

impl<S: Default + Serialize> DeclaredState<S> {
    /// The schema that `describe` makes. For a contract, its tables have the kinds of their keys.
    pub fn schema(generator: &mut SchemaGenerator, describe: SchemaOf) -> Schema {
        // If JSON cannot hold the state, the tables up to that place are known.
        let visit_tables = || drop(serde_json::to_writer(std::io::sink(), &S::default()));
        with_kinds(generator, describe, visit_tables)
    }
}

/// For generated code: a state of whose tables only the sets are known.
pub trait WithoutDefault {
    /// The schema that `describe` makes.
    fn schema(generator: &mut SchemaGenerator, describe: SchemaOf) -> Schema {
        with_kinds(generator, describe, || {})
    }
}

impl<S> WithoutDefault for DeclaredState<S> {}

fn with_kinds(generator: &mut SchemaGenerator, describe: SchemaOf, visit_tables: fn()) -> Schema {
    if !key_kind::is_wanted(generator) {
        return describe(generator);
    }
    KINDS.set(Some(BTreeMap::new()));
    visit_tables();
    let schema = describe(generator);
    KINDS.set(None);
    schema
}
