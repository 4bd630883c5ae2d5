//! What the lock remembers, and what it takes to break a promise.

use serde_json::json;
use traitwire_schema::{Allowance, BlessError, Contract, ContractLock};

/// A service of these methods, each with the fields of its arguments, all required; a method that begins with `old_` is
/// deprecated.
fn contract(methods: &[(&str, &[&str])]) -> Contract {
    let methods: Vec<_> = methods
        .iter()
        .map(|(name, fields)| {
            let properties = fields.iter().map(|field| ((*field).to_owned(), json!({ "type": "string" })));
            let mut method = json!({
                "name": name,
                "idempotency": "none",
                "arguments": {
                    "type": "object",
                    "properties": serde_json::Value::Object(properties.collect()),
                    "required": fields,
                },
                "reply": { "type": "null" },
            });
            if name.starts_with("old_") {
                method["deprecated"] = json!("there is a better one");
            }
            method
        })
        .collect();
    let service = json!({ "name": "Kv", "compat": "backward", "methods": methods });
    let document = json!({ "format": 1, "fingerprint": "", "services": [service], "types": {} });
    Contract::from_json(&document).unwrap()
}

fn allow(text: &str) -> Allowance {
    Allowance { reason: "nobody calls it".to_owned(), ..text.parse().unwrap() }
}

#[test]
fn a_break_needs_its_rule_its_path_and_a_reason() {
    let mut lock = ContractLock::new(contract(&[("put", &["key"])]), "0.1.0");
    let breaking = contract(&[("put", &["key", "ttl"])]);
    let Err(BlessError::Breaking(findings)) = lock.bless(breaking.clone(), "0.2.0", &[]) else { panic!("blessed") };
    assert_eq!(findings.len(), 1);
    let said = BlessError::Breaking(findings).to_string();
    assert!(said.contains("--allow 'R07:put.arguments.ttl' --reason"), "{said}");

    let other = [allow("R07:put.arguments.other")];
    assert!(matches!(lock.bless(breaking.clone(), "0.2.0", &other), Err(BlessError::Breaking(_))));
    let silent = [Allowance { reason: " ".to_owned(), ..allow("R07:put.arguments.ttl") }];
    assert!(matches!(lock.bless(breaking.clone(), "0.2.0", &silent), Err(BlessError::NoReason(_))));
    let more = [allow("R07:put.arguments.ttl"), allow("R12:put.reply")];
    assert!(matches!(lock.bless(breaking.clone(), "0.2.0", &more), Err(BlessError::Unused(_))));
    assert_eq!(lock, ContractLock::new(contract(&[("put", &["key"])]), "0.1.0"), "a rejected contract changes nothing");

    lock.bless(breaking.clone(), "0.2.0", &[allow("R07:put.arguments.ttl")]).unwrap();
    assert_eq!(lock.check(&breaking), []);
    assert_eq!(lock.releases, ["0.1.0", "0.2.0"]);
    let [accepted] = lock.accepted.as_slice() else { panic!("{:?}", lock.accepted) };
    assert_eq!((accepted.path.as_str(), accepted.reason.as_str()), ("put.arguments.ttl", "nobody calls it"));
    assert_eq!(accepted.release, "0.2.0");
    let read = ContractLock::from_json(&serde_json::from_str(&lock.to_text()).unwrap()).unwrap();
    assert_eq!(read, lock);
}

#[test]
fn the_name_of_a_method_that_is_gone_stays_reserved() {
    let mut lock = ContractLock::new(contract(&[("get", &[]), ("put", &[])]), "1");
    lock.bless(contract(&[("get", &[])]), "1", &[allow("R01:put")]).unwrap();
    assert!(lock.reserved.contains("put"));
    let again = contract(&[("get", &[]), ("put", &[])]);
    let rules: Vec<String> = lock.check(&again).iter().map(|finding| finding.rule.to_string()).collect();
    assert_eq!(rules, ["R26", "R02"]);
    lock.bless(again.clone(), "2", &[allow("R26:put")]).unwrap();
    assert_eq!((lock.check(&again), lock.reserved.len()), (vec![], 0));
}

#[test]
fn releases_are_counted_from_the_deprecation_on() {
    let old = contract(&[("get", &[]), ("old_get", &[])]);
    let new = contract(&[("get", &[])]);
    let rules = |lock: &ContractLock| -> Vec<String> {
        lock.check(&new).iter().map(|finding| finding.rule.to_string()).collect()
    };
    let mut lock = ContractLock::new(contract(&[("get", &[])]), "1");
    lock.bless(old.clone(), "2", &[]).unwrap();
    assert_eq!(rules(&lock), ["R01", "R27"], "deprecated in one release");
    lock.bless(old.clone(), "2", &[]).unwrap();
    assert_eq!(rules(&lock), ["R01", "R27"], "blessing twice is not a second release");
    lock.bless(old, "3", &[]).unwrap();
    assert_eq!(rules(&lock), ["R01"], "deprecated in two releases");
}

#[test]
fn other_documents_and_newer_formats_have_different_errors() {
    let error = |document| ContractLock::from_json(&document).unwrap_err().to_string();
    assert_eq!(error(json!([])), "it is not a lock: the number `format` is missing");
    assert_eq!(error(json!({ "format": 9 })), "the lock has format 9; this binary reads format 1 or 2");
    for (format, shown) in [(json!(2.0), "2.0"), (json!("2"), r#""2""#), (json!(null), "null")] {
        let expected =
            format!("the `format` of the lock is {shown}: write a whole number, without quotes or a decimal point");
        assert_eq!(error(json!({ "format": format })), expected);
    }
    let wrong = json!({ "format": 1, "fingerprint": "", "services": [{ "name": 1 }], "types": {} });
    let error = Contract::from_json(&wrong).unwrap_err().to_string();
    assert!(error.starts_with("it is not a valid contract: ") && error.contains("string"), "{error}");
}

#[test]
fn a_lock_with_field_numbers_opens_and_is_written_without_them() {
    let contract = json!({ "format": 1, "fingerprint": "", "services": [], "types": {} });
    let numbers = json!({ "traitwire.kv.GetRequest": { "fields": { "key": 1 }, "reserved": { "2": "old" } } });
    let document = json!({ "format": 1, "releases": ["1"], "field_numbers": numbers, "contract": contract });
    let lock = ContractLock::from_json(&document).unwrap();
    assert_eq!(lock.releases, ["1"]);
    assert!(!lock.to_text().contains("field_numbers"));
}
