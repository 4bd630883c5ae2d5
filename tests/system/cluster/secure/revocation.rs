//! Revoked certificates are refused at once, in both directions of connections that are open.

use std::io::Write;
use std::path::Path;

use futures_util::StreamExt;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use traitwire::{RpcClient, Tls};
use traitwire_raft::services::rsm::{Rsm as _, RsmStub};

use super::{Secured, in_use};
use crate::common::credentials::Credentials;
use crate::common::exit;
use crate::common::machines::Machines;
use crate::common::wait::{PATIENCE, soon, until};

/// Frames of a WebSocket without a payload. That of the client has a mask.
const PING: [u8; 6] = [0x89, 0x80, 0, 0, 0, 0];
const PONG: [u8; 2] = [0x8a, 0];

async fn revoke(credentials: &Credentials, name: &str) {
    credentials.cert(&["revoke", credentials.file(&format!("{name}.pem")).to_str().unwrap()]).await;
}

async fn websocket(http: &reqwest::Client, url: &str) -> reqwest::Upgraded {
    let request = http.get(url).header("connection", "upgrade").header("upgrade", "websocket");
    let request = request.header("sec-websocket-version", "13").header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");
    soon(request.send()).await.unwrap().upgrade().await.unwrap()
}

async fn answers_ping(socket: &mut reqwest::Upgraded) -> bool {
    let mut frame = [0; 2];
    socket.write_all(&PING).await.is_ok() && soon(socket.read_exact(&mut frame)).await.is_ok() && frame == PONG
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_client_loses_its_open_connections() {
    let secured = Secured::start().await;
    secured.credentials.cert(&["client", "eve"]).await;
    let kv = secured.kv("node-1");
    let url = secured.machines.url(1);
    kv.try_put("before", "", 0, PATIENCE).await.unwrap();
    // These clients keep their connections when the files change.
    let [eve, other] = ["eve", "node-2"].map(|name| secured.credentials.tls(Some(name)).http_client());
    let mut socket = websocket(&eve, &url).await;
    let mut other_socket = websocket(&other, &url).await;
    assert!(answers_ping(&mut socket).await);
    let rpc = RpcClient::builder(&url).http_client(eve.clone()).build();
    let everything = json!({ "ranges": [{ "prefix": "" }], "initial": true });
    let mut reports = soon(rpc.stream::<_, Value>("watch", &everything)).await.unwrap();
    soon(reports.next()).await.unwrap().unwrap();
    let status = async || soon(eve.get(format!("{url}/status")).send()).await?.text().await;
    status().await.unwrap();

    revoke(&secured.credentials, "eve").await;
    in_use(&secured, 1).await;
    status().await.unwrap_err();
    secured.machines.process(1).logged(&["closed a connection", "Revoked"]).await;
    assert!(!answers_ping(&mut socket).await);
    assert!(answers_ping(&mut other_socket).await);
    kv.try_put("secret", "", 0, PATIENCE).await.unwrap();
    while let Some(Ok(report)) = soon(reports.next()).await {
        assert!(!report.to_string().contains("secret"), "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_edit_of_the_file_takes_a_revocation_back() {
    let secured = Secured::start().await;
    let credentials = &secured.credentials;
    let node = secured.machines.process(1);
    let ca = credentials.file("ca.pem");
    let url = format!("{}/status", secured.machines.url(1));
    let authority = std::fs::read_to_string(&ca).unwrap();
    for name in ["ada", "bob", "eve"] {
        credentials.cert(&["client", name]).await;
    }
    let [ada, bob, eve] = ["ada", "bob", "eve"].map(|name| credentials.tls(Some(name)));
    let is_admitted = async |tls: &Tls| soon(tls.http_client().get(&url).send()).await.is_ok();
    let changes = || node.lines().iter().filter(|line| line.contains("have changed, and are in use")).count();
    let changed = async |count| until(PATIENCE, "new files in use", async || (changes() >= count).then_some(())).await;
    let save = |text: &str| {
        std::fs::write(ca.with_extension("new"), text).unwrap();
        std::fs::rename(ca.with_extension("new"), &ca).unwrap();
    };
    revoke(credentials, "eve").await;
    changed(1).await;
    let list = std::fs::read_to_string(&ca).unwrap().replace(&authority, "");
    let edits = [
        format!("{}{list}", authority.trim_end()),
        format!("\u{feff}{authority}\u{feff}{list}"),
        format!("{authority}  {}", list.replace('\n', "\n  ")),
    ];
    for (count, edited) in (2..).zip(&edits) {
        save(edited);
        changed(count).await;
        assert_eq!([is_admitted(&bob).await, is_admitted(&eve).await], [true, false], "{edited}");
    }

    // The next revocation keeps those of the edited list.
    revoke(credentials, "bob").await;
    changed(2 + edits.len()).await;
    let admitted = async || [is_admitted(&ada).await, is_admitted(&bob).await, is_admitted(&eve).await];
    assert_eq!(admitted().await, [true, false, false]);

    save(&format!("{authority}> {list}"));
    node.logged(&["the old ones stay in use", &format!("line {}:", authority.lines().count() + 1)]).await;
    assert_eq!(admitted().await, [true, false, false]);
}

/// Revokes the node that `choose` returns for the id of the leader. Like a stolen machine, it never gets the new list.
async fn check_revoked_node(choose: fn(u64) -> u64) {
    let mut secured = Secured { machines: Machines::secured(3).await, credentials: Credentials::create(3).await };
    let Secured { machines, credentials } = &mut secured;
    credentials.cert(&["client", "ada"]).await;
    let ca = credentials.file("ca.pem");
    let peers = machines.peers([1, 2, 3]);
    let copy_for = |id: u64| {
        let copy = ca.with_file_name(format!("ca-{id}.pem"));
        std::fs::copy(&ca, &copy).unwrap();
        copy
    };
    for id in 1..=3 {
        let copy = copy_for(id);
        let files = credentials.arguments(id);
        let files = files.iter().map(|file| if *file == ca { copy.to_str() } else { file.to_str() }.unwrap());
        machines.start_with_peers(id, &peers, &files.collect::<Vec<_>>()).await;
    }
    let observer = secured.credentials.tls_trusting(Some("ada"), copy_for(0)).http_client();
    let status = async |id| {
        let client = RpcClient::builder(secured.machines.url(id)).http_client(observer.clone()).build();
        RsmStub::new(client).status().await.unwrap()
    };
    secured.kv("ada").try_put("before", "", 0, PATIENCE).await.unwrap();
    let revoked = choose(until(PATIENCE, "a leader", async || status(1).await.leader).await);

    revoke(&secured.credentials, &format!("node-{revoked}")).await;
    let others: Vec<_> = (1..=3).filter(|id| *id != revoked).collect();
    for id in &others {
        copy_for(*id);
        secured.machines.process(*id).logged(&["have changed, and are in use"]).await;
    }
    let is_alone = async || status(revoked).await.leader.is_none().then_some(());
    until(PATIENCE, "the revoked node to lose contact", is_alone).await;
    let last_index = status(revoked).await.last_log_index;
    secured.kv("ada").try_put("secret", "", 0, PATIENCE).await.unwrap();
    assert_eq!(status(revoked).await.last_log_index, last_index);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_follower_receives_no_more_entries() {
    check_revoked_node(|leader| leader % 3 + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_leader_is_replaced() {
    check_revoked_node(|leader| leader).await;
}

fn append(from: &Path, to: &Path) {
    std::fs::File::options().append(true).open(to).unwrap().write_all(&std::fs::read(from).unwrap()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn revocations_hold_while_the_authority_is_replaced() {
    let old = Credentials::create(3).await;
    let new = Credentials::create(3).await;
    let both = old.file("ca.pem");
    for name in ["node-2", "node-3"] {
        revoke(&old, name).await;
        revoke(&new, name).await;
        append(&new.file("ca.pem"), &both);
    }
    // This rewrites the file, and must keep what belongs to the new authority.
    revoke(&old, "node-3").await;
    let mut secured = Secured { machines: Machines::secured(1).await, credentials: old };
    secured.start_node(1, &[]).await;
    for credentials in [&secured.credentials, &new] {
        for name in ["node-1", "node-2", "node-3"] {
            let http = credentials.tls_trusting(Some(name), both.clone()).http_client();
            let answer = soon(http.get(secured.machines.url(1)).send()).await;
            assert_eq!(answer.is_ok(), name == "node-1", "{name}: {answer:?}");
        }
    }

    let folder = both.parent().unwrap().to_str().unwrap();
    for (file, reason) in [(&new.file("node-1.pem"), "another CA"), (&both, "cannot be revoked")] {
        let (code, said) = secured.run("node-1", &["cert", "revoke", file.to_str().unwrap(), "--dir", folder]).await;
        assert!(code == Some(exit::FAILED) && said.contains(reason), "{said}");
    }
}
