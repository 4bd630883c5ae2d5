//! The assertions for tests of applications fail with a message that names the remedy.

use std::fs;
use std::path::Path;

use crate::common::{METHOD, service};
use traitwire_schema::testing::{
    assert_contract_is_kept, assert_documents_are_fresh, assert_documents_are_fresh_except,
};
use traitwire_schema::{
    Catalogue, Contract, ContractLock, DocumentInfo, MethodDescriptor, ServiceDescriptor, schema_of,
};

static GET: MethodDescriptor = MethodDescriptor { name: "get", arguments: schema_of::<String>, ..METHOD };
static CHANGED: MethodDescriptor = MethodDescriptor { name: "get", arguments: schema_of::<u64>, ..METHOD };
static PUT: MethodDescriptor = MethodDescriptor { name: "put", arguments: schema_of::<(String, u64)>, ..METHOD };

/// The message of a failed assertion; nothing if it holds.
fn message(assertion: impl FnOnce() + std::panic::UnwindSafe) -> String {
    match std::panic::catch_unwind(assertion) {
        Ok(()) => String::new(),
        Err(panic) => *panic.downcast::<String>().unwrap(),
    }
}

/// Fails unless the message contains all parts, or is empty if there are none.
#[track_caller]
fn check(message: &str, parts: &[&str]) {
    assert!(!parts.is_empty() || message.is_empty(), "{message}");
    for part in parts {
        assert!(message.contains(part), "{part} is not in\n{message}");
    }
}

fn export(services: &[&'static ServiceDescriptor], folder: &Path) {
    for (path, text) in Catalogue::new(services).unwrap().files() {
        let path = folder.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
}

#[test]
fn exported_documents_are_fresh_until_a_service_changes() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path().join("schemas");
    let fresh =
        |methods: &[&'static MethodDescriptor]| message(|| assert_documents_are_fresh(&[service(methods)], &folder));
    let export_again = format!("run `cargo run -- schema export {}`", folder.display());
    check(&fresh(&[&GET]), &["client.ts", "types/get.arguments.json", &export_again]);
    export(&[service(&[&GET, &PUT])], &folder);
    check(&fresh(&[&GET, &PUT]), &[]);
    check(&fresh(&[&CHANGED, &PUT]), &["types/get.arguments.json", &export_again]);
    assert!(!fresh(&[&CHANGED, &PUT]).contains("put.arguments"), "only what has changed is listed");
    // `put` is removed, and its documents stay behind.
    export(&[service(&[&GET])], &folder);
    check(&fresh(&[&GET]), &["put.arguments.json", "put.reply.json", "delete"]);
    assert!(!fresh(&[&GET]).contains("get.arguments"));
    fs::remove_file(folder.join("types/put.arguments.json")).unwrap();
    fs::remove_file(folder.join("types/put.reply.json")).unwrap();
    check(&fresh(&[&GET]), &[]);
    fs::write(folder.join("openapi.json"), "{}").unwrap();
    check(&fresh(&[&GET]), &["openapi.json", &export_again]);
    let except = |ignored| message(|| assert_documents_are_fresh_except(&[service(&[&GET])], &folder, &[ignored]));
    check(&except("openapi.json"), &[]);
    check(&except("docs.html"), &["openapi.json"]);
}

/// A catalogue takes the place of the list of services if its documents have settings.
#[test]
fn documents_are_compared_with_their_settings() {
    let folder = tempfile::tempdir().unwrap();
    export(&[service(&[&GET])], folder.path());
    let catalogue = Catalogue::new(&[service(&[&GET])]).unwrap();
    let titled = catalogue.clone().with_info(DocumentInfo::new().title("Another title"));
    check(&message(|| assert_documents_are_fresh(catalogue, folder.path())), &[]);
    check(&message(|| assert_documents_are_fresh(titled, folder.path())), &["openapi.json", "openrpc.json"]);
}

#[test]
fn a_contract_is_kept_until_a_service_changes() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("rpc.lock.json");
    let kept = |methods: &[&'static MethodDescriptor]| message(|| assert_contract_is_kept(&[service(methods)], &path));
    let bless = format!("`cargo run -- schema bless --lock {}`", path.display());
    check(&kept(&[&GET]), &["there is no lock file", &bless]);
    let contract = Contract::new(&Catalogue::new(&[service(&[&GET])]).unwrap());
    fs::write(&path, ContractLock::new(contract, "1.0.0").to_text()).unwrap();
    check(&kept(&[&GET]), &[]);
    check(&kept(&[&GET, &PUT]), &["compatible changes", &bless]);
    check(&kept(&[&CHANGED]), &["error[R", "get.arguments", "--allow 'R", "--reason", &bless]);
    check(&kept(&[&PUT]), &["error[R01]", "--allow 'R01:get'", &bless]);
    for (text, problem) in [("{", "is not JSON"), ("[]", "lock"), (r#"{"format":9}"#, "format 9")] {
        fs::write(&path, text).unwrap();
        check(&kept(&[&GET]), &[problem, path.to_str().unwrap()]);
    }
    check(&message(|| assert_contract_is_kept(&[service(&[&GET])], folder.path())), &["cannot read"]);
}
