//! The versions of a replicated service: how they may change, and how contracts and locks record them.

use expect_test::expect;
use serde_json::json;
use traitwire_schema::{Allowance, Contract, ContractLock, schema_of};

use super::program::{FIRST, Program, problems, report, schema};

#[test]
fn versions_rise_and_oldest_follows() {
    for ((oldest, version), (new_oldest, new_version)) in
        [((1, 1), (1, 2)), ((1, 1), (1, 5)), ((1, 2), (2, 2)), ((1, 2), (2, 3)), ((2, 2), (1, 2))]
    {
        assert_eq!(report(FIRST.with_versions(oldest, version), FIRST.with_versions(new_oldest, new_version)), "");
    }
    let reports = [
        report(FIRST.with_versions(1, 3), FIRST.with_versions(1, 2)),
        report(FIRST.with_versions(1, 2), FIRST),
        report(FIRST, FIRST.with_versions(2, 2)),
    ];
    expect![[r#"
        error R29 Seats.version: `version` has gone down; a node refuses a log of version 3: keep `version = 3`, or raise it to return to an earlier rule
        error R29 Seats.version: `version` has gone down; a node refuses a log of version 2: keep `version = 2`, or raise it to return to an earlier rule
        error R29 Seats.oldest: `oldest` is above 1, the version of the old binary; no cluster of the old binary can be upgraded: keep the rules of version 1 for one more release
    "#]].assert_eq(&reports.concat());
}

#[test]
fn atomic_begins_only_with_a_new_version() {
    let release = |oldest, version, atomic_since| Program { atomic_since, ..FIRST.with_versions(oldest, version) };
    for (old, new, remedy) in [
        (release(1, 1, Some(1)), release(1, 2, Some(1)), None),
        (release(1, 1, None), release(1, 2, Some(2)), None),
        (release(1, 2, Some(2)), release(2, 2, Some(1)), None),
        (release(1, 2, None), release(1, 2, Some(1)), Some("write `version = 3, atomic_since = 3`")),
        (release(1, 2, None), release(1, 3, Some(2)), Some("write `version = 3, atomic_since = 3`")),
        (release(1, 2, Some(2)), release(1, 3, Some(3)), Some("keep `atomic_since = 2`")),
        (release(1, 1, Some(1)), release(1, 2, None), Some("keep `atomic_since = 1`")),
    ] {
        let report = report(old, new);
        match remedy {
            None => assert_eq!(report, ""),
            Some(remedy) => {
                assert!(report.starts_with("error R05 Seats.atomic") && report.contains(remedy), "{report}");
            }
        }
    }
}

/// A contract of 0.1.5 lacks the mark of a service that has no option but `atomic`.
#[test]
fn atomic_is_a_warning_if_the_old_contract_cannot_tell() {
    let report = report(FIRST, Program { atomic_since: Some(1), ..FIRST });
    assert!(report.starts_with("warning R05 Seats.atomic"), "{report}");
    assert!(report.contains("if `atomic` is new") && report.contains("`version = 2, atomic_since = 2`"), "{report}");
}

#[test]
fn a_program_that_opens_no_old_log_needs_no_old_command() {
    let new = Program { method: "reserve", ..FIRST.with_versions(2, 2) };
    let paths: Vec<String> = problems(&FIRST.contract(), &new.contract()).into_iter().map(|it| it.path).collect();
    assert_eq!(paths, ["Seats.oldest"]);
}

#[test]
fn a_version_above_the_first_keeps_its_name() {
    let second = FIRST.with_versions(1, 2);
    assert_eq!(report(FIRST, Program { name: "Hall", ..second }), "");
    assert_eq!(report(Program { prefix: "seats", ..second }, Program { prefix: "seats", name: "Hall", ..second }), "");
    assert_eq!(report(second, Program { prefix: "Seats", name: "Hall", ..second }), "");
    let reports =
        [Program { name: "Hall", ..second }, Program { prefix: "seats", ..second }].map(|new| report(second, new));
    expect![[r#"
        error R01 Seats.version: the name of the version was `Seats`, and is `Hall`; logs and snapshots know the version by its name: keep the prefix, or without one the trait's name
        error R01 Seats.version: the name of the version was `Seats`, and is `seats`; logs and snapshots know the version by its name: keep the prefix, or without one the trait's name
    "#]].assert_eq(&reports.concat());
}

#[test]
fn a_command_stays_with_its_version() {
    let old = FIRST.with_versions(1, 2).contract();
    let mut new = old.clone();
    let methods = new.services[0].methods.split_off(1);
    new.services.push(traitwire_schema::ServiceContract {
        name: "Hall".to_owned(),
        methods,
        ..old.services[0].clone()
    });
    let messages: Vec<String> = problems(&old, &new).into_iter().map(|finding| finding.message).collect();
    assert!(matches!(&messages[..], [one] if one.contains("moved to another service")), "{messages:?}");
}

#[test]
fn only_a_service_with_extensions_needs_format_2() {
    let mut lock = ContractLock::new(FIRST.contract(), "1");
    assert_eq!((lock.format, lock.contract.format, lock.contract.types.len()), (1, 1, 0));

    let second = Program { prefix: "seats", state: Some(schema_of::<bool>), ..FIRST.with_versions(1, 2) };
    lock.bless(second.contract(), "2", &[]).unwrap();
    assert_eq!((lock.format, lock.contract.format), (2, 2));
    let state = json!({ "read": { "schema": { "type": "boolean" }, "types": {} } });
    assert_eq!(
        json!(lock.contract.types),
        json!({ "seats.Seats.service": { "version": 2, "oldest": 1, "state": state } })
    );
    assert_eq!(ContractLock::from_json(&serde_json::from_str(&lock.to_text()).unwrap()).unwrap(), lock);

    let back = second.with_versions(1, 1).contract();
    assert!(lock.bless(back.clone(), "3", &[]).is_err());
    let allowance = Allowance { reason: "never released".to_owned(), .."R29:Seats.version".parse().unwrap() };
    lock.bless(back, "3", &[allowance]).unwrap();
}

#[test]
fn unknown_extensions_are_refused() {
    let mut document = FIRST.with_versions(1, 2).catalogue().contract();
    document["types"]["Seats.service"]["alarms"] = json!([]);
    let error = Contract::from_json(&document).unwrap_err().to_string();
    assert!(error.starts_with("it is not a valid contract: unknown field `alarms`"), "{error}");
}

#[test]
fn the_fingerprint_covers_versions_and_the_state_but_not_their_docs() {
    let with_state = |state| Program { state: Some(state), ..FIRST };
    let programs = [
        FIRST,
        FIRST.with_versions(1, 2),
        FIRST.with_versions(2, 2),
        with_state(schema! { struct T { a: u32 } }),
        with_state(schema! { struct T { a: u64 } }),
    ];
    let fingerprints = std::collections::BTreeSet::from(programs.map(|program| program.contract().fingerprint));
    assert_eq!(fingerprints.len(), programs.len());
    assert_eq!(with_state(schema! { struct T { #[doc = "Seats."] a: u32 } }).contract(), programs[3].contract());
}

#[test]
fn only_the_contract_and_the_api_page_show_the_state() {
    let program = Program { state: Some(schema! { struct T { secret_field: u32 } }), ..FIRST };
    let mut files = program.catalogue().files();
    files.retain(|(_, text)| text.contains("secret_field") || text.contains("Seats.service"));
    let paths: Vec<_> = files.iter().map(|(path, _)| path.as_str()).filter(|path| *path != "contract.json").collect();
    assert_eq!(paths, ["docs.html"]);
}
