//! `schema check` reports the changes of a table's key for which a node would refuse its snapshot.

use std::collections::BTreeMap;

use schemars::{JsonSchema, schema_for};
use serde_json::Value;
use traitwire_raft::table::{Key, Table, TableSet};
use traitwire_schema::diff::{Rule, Severity};
use traitwire_schema::testing::assert_contract_is_kept;
use traitwire_schema::{Catalogue, Contract, ContractLock, ServiceDescriptor};

/// A release of a service whose state has these keys, and also holds them in plain maps and in a message.
macro_rules! release {
    ($name:ident, Place $place:tt, Stage $stage:tt) => {
        #[allow(dead_code, reason = "only the schemas are used")]
        mod $name {
            use serde::{Deserialize, Serialize};

            use super::*;

            #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema, Key)]
            pub(super) struct Place $place

            #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema, Key)]
            pub(super) enum Stage $stage

            #[derive(Serialize, Deserialize, JsonSchema)]
            pub(super) struct Archive(TableSet<(u64, Stage)>);

            #[derive(Default, Serialize, Deserialize, JsonSchema)]
            pub(super) struct Hall {
                seats: Table<Place, bool>,
                counts: Table<Stage, u64>,
                archive: Option<Archive>,
                plain: BTreeMap<Stage, Vec<Place>>,
            }

            #[traitwire::service(prefix = "hall", replicated, state = Hall)]
            pub(super) trait Seats {
                fn clear(&mut self);
            }
        }
    };
}

release!(first, Place { row: u32, seat: u32 }, Stage { Open, Closed });
release!(swapped_fields, Place { seat: u32, row: u32 }, Stage { Open, Closed });
release!(swapped_variants, Place { row: u32, seat: u32 }, Stage { Closed, Open });
release!(renumbered, Place { row: u32, seat: u32 }, Stage { Open = 1, Closed = 2 });
release!(pinned, Place { row: u32, seat: u32 }, Stage { Closed = 1, Open = 0 });
release!(inserted, Place { row: u32, seat: u32 }, Stage { Open, Held, Closed });
release!(appended, Place { row: u64, seat: u32 }, Stage { Open, Closed, Held });

/// Release 0.1.5 gives a generic type a schema although it does not say that its keys implement `Key`.
#[derive(JsonSchema)]
#[allow(dead_code, reason = "it only has to compile")]
struct Index<K>(Table<K, u64>);

fn catalogue(service: &'static ServiceDescriptor) -> Catalogue {
    Catalogue::new(&[service]).unwrap()
}

fn contract(service: &'static ServiceDescriptor) -> Contract {
    Contract::new(&catalogue(service))
}

#[test]
fn a_key_whose_parts_have_moved_is_a_breaking_change() {
    let text = ContractLock::new(contract(&first::SEATS_SERVICE), "1").to_text();
    let lock = ContractLock::from_json(&serde_json::from_str(&text).unwrap()).unwrap();
    assert_eq!(lock.format, 2);
    let with_stage = ["Seats.state.archive", "Seats.state.counts"];
    for (name, service, expected) in [
        ("first", &first::SEATS_SERVICE, &[][..]),
        ("swapped fields", &swapped_fields::SEATS_SERVICE, &["Seats.state.seats"]),
        ("swapped variants", &swapped_variants::SEATS_SERVICE, &with_stage),
        ("renumbered", &renumbered::SEATS_SERVICE, &with_stage),
        ("pinned", &pinned::SEATS_SERVICE, &[]),
        ("inserted", &inserted::SEATS_SERVICE, &with_stage),
        ("appended", &appended::SEATS_SERVICE, &[]),
    ] {
        let mut findings = lock.check(&contract(service));
        findings.retain(|finding| finding.rule == Rule::StructureChanged);
        assert!(findings.iter().all(|finding| finding.severity == Severity::Error), "{name}: {findings:#?}");
        let mut paths: Vec<_> = findings.iter().map(|finding| finding.path.as_str()).collect();
        paths.sort_unstable();
        assert_eq!(paths, expected, "{name}: {findings:#?}");
    }
}

fn remove_key_kinds(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.shift_remove("x-table-key");
            members.values_mut().for_each(remove_key_kinds);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_key_kinds),
        _ => {}
    }
}

#[test]
fn the_lock_file_of_an_earlier_release_still_passes() {
    let own = contract(&first::SEATS_SERVICE);
    let mut earlier = own.clone();
    earlier.types.values_mut().for_each(remove_key_kinds);
    assert_ne!(earlier, own);
    earlier.fingerprint = "0".repeat(32);
    let mut lock = ContractLock::new(earlier, "1");
    assert_eq!(lock.check(&own), []);

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("rpc.lock.json");
    std::fs::write(&path, lock.to_text()).unwrap();
    assert_contract_is_kept(catalogue(&first::SEATS_SERVICE), &path);

    lock.bless(own, "2", &[]).unwrap();
    lock.bless(contract(&swapped_fields::SEATS_SERVICE), "3", &[]).unwrap_err();
}

#[test]
fn outside_a_contract_a_table_is_a_map() {
    assert_eq!(schema_for!(Table<first::Stage, u64>), schema_for!(BTreeMap<first::Stage, u64>));
}
