//! The options that secure a node, and files that it cannot use.

use serde_json::{Value, json};
use traitwire::http::{HeaderValue, header};
use traitwire::{Code, Executed, RpcClient};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::KvStub;

use super::Secured;
use crate::common::credentials::Credentials;
use crate::common::exit;
use crate::common::machines::Machines;
use crate::common::process::free_ports;
use crate::common::script::run_script;
use crate::common::wait::{PATIENCE, until};

#[tokio::test(flavor = "multi_thread")]
async fn without_client_auth_only_tokens_and_nodes_get_in() {
    let mut secured = Secured { machines: Machines::secured(3).await, credentials: Credentials::create(3).await };
    let token = secured.credentials.token(&["add", "root", "--admin"]).await;
    secured.credentials.cert(&["client", "ada"]).await;
    secured.credentials.cert(&["client", "grace", "--admin"]).await;
    secured.credentials.cert(&["node", "9", "--host", "127.0.0.1", "--cluster", "other"]).await;
    for id in 1..=3 {
        secured.start_node(id, &["--client-auth", "none"]).await;
    }
    let clients = [1, 2, 3].map(|id| secured.rpc_with_token(id, &token));
    ClusterKvClient::with_clients(clients.clone()).try_put("colour", "blue", 0, PATIENCE).await.unwrap();
    for kv in clients.map(KvStub::new) {
        until(PATIENCE, "an answer through each node", async || kv.get("colour").await.ok()).await;
    }

    for (certificate, token, method, refusal) in [
        (None, None, "lease.revoke", Some(Code::Unauthenticated)),
        (Some("ada"), None, "lease.revoke", Some(Code::Unauthenticated)),
        (Some("grace"), None, "lease.revoke", Some(Code::Unauthenticated)),
        (Some("grace"), Some("guessed"), "lease.revoke", Some(Code::Unauthenticated)),
        (Some("node-9"), None, "lease.revoke", Some(Code::Unauthenticated)),
        (Some("ada"), Some(&token), "lease.revoke", None),
        (None, Some(&token), "raft.timeout_now", Some(Code::PermissionDenied)),
    ] {
        let http = secured.credentials.tls(certificate).http_client();
        let mut client = RpcClient::builder(secured.machines.url(1)).http_client(http);
        if let Some(token) = token {
            client = client.header(header::AUTHORIZATION, HeaderValue::try_from(format!("Bearer {token}")).unwrap());
        }
        let error = client.build().try_call::<_, Value>(method, &json!({ "lease": 1 })).await.err();
        let found = error.map(|error| (error.code(), error.executed()));
        assert_eq!(found, refusal.map(|code| (code, Executed::No)), "{certificate:?} {token:?} {method}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_start_names_the_file_the_problem_and_the_remedy() {
    let machines = Machines::secured(1).await;
    let own = Credentials::create(2).await;
    let other = Credentials::create(1).await;
    std::fs::copy(other.file("ca.pem"), own.file("other.pem")).unwrap();
    std::fs::write(own.file("text.txt"), "text").unwrap();
    let valid = "--id 1 --ca ca.pem --cert node-1.pem --key node-1.key --tokens tokens.json";
    for (part, replacement, expected) in [
        ("ca.pem", "gone.pem", ["gone.pem", "No such file", "this user can read"]),
        ("ca.pem", "text.txt", ["text.txt", "no certificate", "traitwire cert ca"]),
        ("ca.pem", "other.pem", ["node-1.pem", "other.pem does not accept it", "traitwire cert node"]),
        ("node-1.key", "node-2.key", ["node-2.key", "not the key", "traitwire cert node"]),
        ("node-1", "node-2", ["node-2.pem", "node/2", "traitwire cert node 1"]),
        ("tokens.json", "text.txt", ["text.txt", "line 1", "traitwire token add"]),
        ("--tokens tokens.json", "--client-auth none", ["--client-auth", "tokens only", "add --tokens"]),
        (valid, "--client-auth required", ["--client-auth", "not provided", "--cert"]),
    ] {
        let located = |word: &str| if word.contains('.') { own.file(word) } else { word.into() };
        let arguments: Vec<_> = valid.replace(part, replacement).split(' ').map(located).collect();
        let arguments: Vec<_> = arguments.iter().map(|argument| argument.to_str().unwrap()).collect();
        let (code, said) = machines.fails_to_start(1, &arguments).await;
        assert!(code == exit::USAGE && expected.iter().all(|part| said.contains(part)), "{replacement}: {code} {said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_keeps_its_files_if_the_new_ones_are_unusable() {
    let mut secured = Secured { machines: Machines::secured(1).await, credentials: Credentials::create(1).await };
    let token = secured.credentials.token(&["add", "root", "--admin"]).await;
    secured.start_node(1, &[]).await;
    let files = ["node-1.pem", "node-1.key", "tokens.json"].map(|name| secured.credentials.file(name));
    let usable = files.clone().map(|file| std::fs::read(file).unwrap());
    let other = Credentials::create(1).await;
    for file in ["node-1.pem", "node-1.key"] {
        std::fs::copy(other.file(file), secured.credentials.file(file)).unwrap();
    }
    std::fs::write(secured.credentials.file("tokens.json"), r#"{"tokens":"tw_pasted"}"#).unwrap();
    secured.machines.process(1).logged(&["stay in use", "node-1.pem", "does not accept it"]).await;
    secured.machines.process(1).logged(&["stay in use", "tokens.json"]).await;
    let kv = ClusterKvClient::with_clients([secured.rpc_with_token(1, &token)]);
    kv.try_put("colour", "blue", 0, PATIENCE).await.unwrap();

    secured.credentials.cert(&["client", "grace", "--admin"]).await;
    let status = async || secured.run("grace", &["status", "--strict", "--timeout", "10"]).await;
    let said = until(PATIENCE, "both problems", async || {
        let (code, said) = status().await;
        let has_both = said.contains("certificates cannot be reloaded") && said.contains("tokens cannot be reloaded");
        (has_both && code == Some(exit::FAILED)).then_some(said)
    })
    .await;
    assert!(!said.contains("tw_pasted"), "anybody may read the status: {said}");
    let gauges = ["traitwire_tokens_reload_failed", "traitwire_certificates_reload_failed"];
    for gauge in gauges {
        assert_eq!(secured.metric(gauge).await, 1.0, "{gauge}");
    }

    for (file, contents) in files.iter().zip(usable) {
        std::fs::write(file, contents).unwrap();
    }
    until(PATIENCE, "no problem", async || (status().await.0 == Some(exit::SUCCESS)).then_some(())).await;
    for gauge in gauges {
        assert_eq!(secured.metric(gauge).await, 0.0, "{gauge}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_says_that_the_old_token_of_a_rotation_is_still_in_use() {
    let secured = Secured::start().await;
    let old = secured.add_token("shop", &["--read", ""]).await;
    let new = secured.credentials.token(&["rotate", "shop"]).await;
    let get = async |token: &str| KvStub::new(secured.rpc_with_token(1, token)).get("colour").await;
    until(PATIENCE, "a node that knows the new token", async || get(&new).await.ok()).await;
    assert_eq!(secured.metric("traitwire_old_token_calls_total").await, 0.0);

    get(&old).await.unwrap();
    secured.machines.process(1).logged(&["`shop` still calls with its old token"]).await;
    assert_eq!(secured.metric("traitwire_old_token_calls_total").await, 1.0);
}

/// The variables of `serve` do not reach the nodes, and the tokens outlast a restart.
#[tokio::test(flavor = "multi_thread")]
async fn a_local_cluster_prints_commands_that_work() {
    let script = r#"
        set -eux; trap 'kill $(jobs -p) 2>/dev/null || true' EXIT
        export TRAITWIRE_CLUSTER_DATA="ada's data" TRAITWIRE_MEMORY=true TRAITWIRE_LOG_LEVEL=wrong
        traitwire cluster --secure > exports 2> notes &
        until grep -qs console notes; do kill -0 $!; sleep 0.05; done
        . ./exports
        until traitwire status; do sleep 0.05; done
        grep '^  ' notes | bash -e
        cp -p "ada's data/certs/admin.token" .
        ls -l admin.token
        if grep -f admin.token exports notes; then exit 1; fi
        kill $! && wait $!

        traitwire cluster &
        unset TRAITWIRE_CERT TRAITWIRE_KEY
        until traitwire status --token-file admin.token; do kill -0 $!; sleep 0.05; done
        traitwire kv put orders/1 tea --token-file shop.token
        traitwire kv get colour --json --token-file shop.token || true
        traitwire kv get colour --json || true
        kill $! && wait $!
    "#;
    let port = free_ports(3);
    let folder = tempfile::tempdir().unwrap();
    let (out, _) = run_script(&format!("export TRAITWIRE_CLUSTER_PORT={port}{script}"), folder.path(), port).await;
    for expected in [r#""value":"blue""#, "-rw-------", "permission_denied", "unauthenticated"] {
        assert!(out.contains(expected), "{expected}: {out}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_counts_or_is_refused() {
    let secured = Secured::start().await;
    secured.credentials.cert(&["client", "grace", "--admin"]).await;
    let token = secured.add_token("shop", &["--write", "orders/"]).await;
    let file = secured.credentials.file("shop.token");
    let list = ["kv", "list", "--token-file", file.to_str().unwrap()];
    let utf16 = format!("\u{feff}{token}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [utf16, format!("\u{feff}Bearer {token}").into_bytes(), json!({ "token": token }).to_string().into()] {
        std::fs::write(&file, saved).unwrap();
        let (_, said) = secured.run("grace", &list).await;
        assert!(said.contains("`shop` may not"), "{said}");
    }

    let mut machines = Machines::secured(1).await;
    let files = ["ca.pem", "node-1.pem", "node-1.key"].map(|name| secured.credentials.file(name));
    let [ca, cert, key] = files.each_ref().map(|file| file.to_str().unwrap());
    machines.start(1, &["--ca", ca, "--cert", cert, "--key", key]).await;
    let without_tokens = Secured { machines, credentials: secured.credentials };
    let (_, said) = without_tokens.run("grace", &list).await;
    assert!(said.contains("this node accepts no tokens"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_the_right_to_a_key_waits_for_it() {
    let secured = Secured::start().await;
    let token = secured.add_token("shop", &["--write", "orders/"]).await;
    secured.kv("node-1").try_put("colour", "blue", 0, PATIENCE).await.unwrap();
    let kv = ClusterKvClient::with_clients([1, 2, 3].map(|id| secured.rpc_with_token(id, &token)));
    let mut read = traitwire::KvClient::get(&kv, "colour");
    assert!(tokio::time::timeout(std::time::Duration::from_secs(1), &mut read).await.is_err());
    let file = secured.credentials.file("tokens.json");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("orders/", "col")).unwrap();
    assert_eq!(crate::common::wait::soon(read).await, Ok(("blue".to_owned(), 1)));
}
