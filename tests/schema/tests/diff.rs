//! What `diff` finds between two contracts, and what it must not find.

mod commands;
mod golden;
mod hidden;
mod lock;
mod program;
mod random;
mod state;
mod trivial;
mod types;
mod versions;

use serde_json::{Value, json};
use traitwire_schema::Contract;
use traitwire_schema::diff::{Finding, History, compare};

/// A contract of one method `m` that takes and gives the same message.
fn contract(schema: &Value, types: &Value) -> Contract {
    let method = json!({ "name": "m", "idempotency": "none", "arguments": schema, "reply": schema });
    let service = json!({ "name": "Service", "compat": "full", "methods": [method] });
    let document = json!({ "format": 1, "fingerprint": "", "services": [service], "types": types });
    Contract::from_json(&document).unwrap()
}

fn findings(old: &Contract, new: &Contract) -> Vec<Finding> {
    compare(old, new, &History::default())
}

#[test]
fn versions_of_a_trait_are_compared_each_with_itself() {
    let version = |prefix: &str, compat: &str| {
        let method = json!({ "name": format!("{prefix}.m"), "idempotency": "none", "arguments": {}, "reply": {} });
        json!({ "name": "Service", "prefix": prefix, "compat": compat, "methods": [method] })
    };
    let contract = |services: [Value; 2]| {
        let document = json!({ "format": 1, "fingerprint": "", "services": services, "types": {} });
        Contract::from_json(&document).unwrap()
    };
    let both = contract([version("v1", "none"), version("v2", "full")]);
    assert_eq!(findings(&both, &both), []);
    let lowered = contract([version("v1", "none"), version("v2", "backward")]);
    let found = findings(&both, &lowered);
    assert!(matches!(&found[..], [one] if one.message.contains("promises less")), "{found:?}");
}
