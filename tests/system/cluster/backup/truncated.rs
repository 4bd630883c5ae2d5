//! A cluster's only node has a damaged log, and no backup.

use std::fs;

use super::single;
use crate::common::exit;

#[tokio::test]
async fn a_damaged_log_is_kept_up_to_the_damage() {
    let (mut node, mut desk) = single().await;
    for key in ["before", "damaged", "later"] {
        desk.json(&["kv", "put", key, "v", "--json"]).await;
    }
    let recover = ["debug", "recover", "node", "--truncate-log", "--force-new-cluster"];
    assert!(desk.traitwire(&recover).await.2.contains("in use by another process"));
    node.kill().await;
    let path = desk.path("node/wal-0000000000000001.log");
    let mut bytes = fs::read(&path).unwrap();
    let place = bytes.windows(7).position(|word| word == b"damaged").unwrap();
    bytes[place] ^= 1;
    fs::write(&path, &bytes).unwrap();

    for (arguments, advice) in [
        (&["serve", "--listen", "127.0.0.1:0", "--data", "node"][..], "--truncate-log"),
        (&["debug", "recover", "node", "--force-new-cluster"], "--truncate-log"),
        (&recover[..4], "add --force-new-cluster"),
    ] {
        let (code, _, error) = desk.traitwire(arguments).await;
        assert!(code != exit::SUCCESS && error.contains(advice) && fs::read(&path).unwrap() == bytes, "{error}");
    }
    let (code, _, error) = desk.traitwire(&recover).await;
    assert!(code == exit::SUCCESS && error.contains("dropped the log from byte"), "{error}");
    let copies = error.split_whitespace().find(|word| word.contains("damaged-log-")).unwrap();
    assert!(fs::read(desk.path(copies).join(path.file_name().unwrap())).unwrap() == bytes);
    let node = desk.serve("node", "1").await;
    desk.endpoints = node.url().to_owned();
    assert_eq!(desk.traitwire(&["kv", "list"]).await.1, "before\t1\tv\n");
}
