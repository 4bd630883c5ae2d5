//! Keys and values in etcd that other programs have written, and that are not text.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use traitwire::Code;
use traitwire::stream::StreamExt;
use traitwire_kv::services::kv::{KeyRange, Range};
use traitwire_kv::services::watch::KvWatch as _;

use super::etcd::{Etcd, programs};
use crate::common::wait::soon;

const WRITTEN: [(&[u8], &[u8]); 4] = [(b"a\xfe", b"1"), (b"a\xff", b"2"), (b"b", b"\xff"), (b"c", b"text")];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn lists_and_watches_go_on_after_what_is_not_text() {
    for program in programs() {
        let etcd = Etcd::start(&program, 1).await;
        let kv = etcd.client();
        let live = soon(kv.watcher().watch(Vec::new(), None, false, true)).await.unwrap();
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        for (key, value) in WRITTEN {
            let put = json!({ "key": STANDARD.encode(key), "value": STANDARD.encode(value) });
            let sent = http.post(format!("{}/v3/kv/put", etcd.urls[0])).body(put.to_string()).send();
            assert!(soon(sent).await.unwrap().status().is_success());
        }
        let expected = [("b".to_owned(), None, 1), ("c".to_owned(), Some("text".to_owned()), 1)];

        // The first page of etcd has no key that is text.
        let page = soon(kv.stub().range(Range { limit: 2, ..Range::new(KeyRange::default()) })).await.unwrap();
        let listed: Vec<_> = page.entries.into_iter().map(|it| (it.key, it.value, it.version)).collect();
        assert_eq!(listed, expected);

        let initial = soon(kv.watcher().watch(Vec::new(), None, true, false)).await.unwrap();
        for mut watch in [live, initial] {
            let mut seen = Vec::new();
            while seen.len() < expected.len() {
                let report = soon(watch.next()).await.unwrap().unwrap();
                seen.extend(report.changes.into_iter().map(|it| (it.key, it.value, it.version)));
            }
            assert_eq!(seen, expected);
        }
        assert_eq!(soon(kv.stub().get("b")).await.unwrap_err().code(), Code::FailedPrecondition);
    }
}
