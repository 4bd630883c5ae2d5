//! An etcd cluster with TLS and users.

use std::path::Path;
use std::process::Output;

use serde_json::{Value, json};
use traitwire::{Code, Tls, TlsFiles};
use traitwire_kv::kv_raft::client::ClusterKvClient;

use super::etcd::{Etcd, programs};
use crate::common::exit;
use crate::common::process::new_command;
use crate::common::wait::{PATIENCE, until, within};

/// Runs `traitwire`, and returns its exit code and what it says.
async fn traitwire(arguments: &[&str], folder: &Path, endpoint: &str) -> (Option<i32>, String) {
    let mut command = new_command(env!("CARGO_BIN_EXE_traitwire"));
    command.args(arguments).current_dir(folder).env("TRAITWIRE_ENDPOINTS", endpoint).kill_on_drop(true);
    let Output { status, stdout, stderr } = within(PATIENCE, "a command", command.output()).await.unwrap();
    (status.code(), String::from_utf8([stdout, stderr].concat()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn users_log_in_to_etcd_over_tls() {
    for program in programs() {
        let folder = tempfile::tempdir().unwrap();
        let certificates = folder.path().join("traitwire-certs");
        for arguments in [&["cert", "ca"][..], &["cert", "node", "1", "--host", "127.0.0.1"]] {
            let (code, said) = traitwire(arguments, folder.path(), "").await;
            assert_eq!(code, Some(exit::SUCCESS), "{said}");
        }
        let file = |name: &str| certificates.join(name).to_str().unwrap().to_owned();
        let ca = file("ca.pem");
        let cert = file("node-1.pem");
        let key = file("node-1.key");
        let etcd = Etcd::begin(&program, 1, "https", &["--cert-file", &cert, "--key-file", &key]);
        // etcd accepts users or named certificates at its gateway, and not both.
        let files = TlsFiles { authorities: Some((&ca).into()), ..TlsFiles::default() };
        let http = Tls::open(files).unwrap().http_client();
        let url = etcd.urls[0].clone();
        let anybody = ClusterKvClient::etcd_through([url.clone()], Some(&http));
        until(PATIENCE, "etcd to answer", || async { anybody.stub().get("any").await.ok() }).await;
        let admin = async |path: &str, body: Value| {
            let sent = http.post(format!("{url}/v3/auth/{path}")).body(body.to_string()).send().await.unwrap();
            assert!(sent.status().is_success(), "{path}: {}", sent.text().await.unwrap());
        };
        admin("user/add", json!({ "name": "root", "password": "s3cret/%" })).await;
        admin("role/add", json!({ "name": "root" })).await;
        admin("user/grant", json!({ "user": "root", "role": "root" })).await;
        admin("enable", json!({})).await;

        assert!(anybody.stub().get("any").await.is_err(), "etcd needs a user now");
        let root = url.replace("https://", "https://root:s3cret%2F%25@");
        let root = ClusterKvClient::etcd_through([root], Some(&http));
        root.stub().put("colour", "blue", 0, None, None).await.unwrap();
        let endpoint = url.replace("https://", "etcd://root:s3cret%2F%25@");
        let get = ["kv", "get", "colour", "--ca", &ca];
        let (code, found) = traitwire(&get, folder.path(), &endpoint).await;
        assert!(code == Some(exit::SUCCESS) && found.starts_with("blue"), "{found}");
        let wrong = url.replace("https://", "https://root:wrong@");
        let error = ClusterKvClient::etcd_through([wrong], Some(&http)).stub().get("colour").await.unwrap_err();
        assert_ne!(error.code(), Code::Unavailable, "{error}");
        assert!(!error.to_string().contains("wrong@"), "{error}");
    }
}
