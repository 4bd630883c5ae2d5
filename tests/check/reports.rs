//! The text of a failure.

use std::collections::BTreeSet;
use std::sync::Mutex;

use serde_json::Value;
use traitwire::{RpcResult, check_server};

use crate::mistakes::claims::{Shelves, ShopCalls};
use crate::{calls_in, failure, replicated};

#[test]
fn the_guide_shows_a_real_report() {
    let report = failure(replicated::<ShopCalls<Shelves<true>>>().seed(1)).unwrap();
    assert!(include_str!("../../docs/check.md").contains(&report), "{report}");
}

#[traitwire::service]
trait Sessions: Send + Sync {
    async fn open(&self) -> RpcResult<String>;
    async fn say(&self, session: String, text: String) -> RpcResult<()>;
}

#[derive(Default)]
struct Open(Mutex<BTreeSet<String>>);

#[traitwire::service]
impl Sessions for Open {
    async fn open(&self) -> RpcResult<String> {
        let session = fastrand::u64(..).to_string();
        self.0.lock().unwrap().insert(session.clone());
        Ok(session)
    }

    async fn say(&self, session: String, text: String) -> RpcResult<()> {
        let is_open = self.0.lock().unwrap().contains(&session);
        assert!(!(is_open && text.contains('\'') && text.contains('\r')), "{text}\u{1b}[2J");
        Ok(())
    }
}

#[test]
fn random_ids_are_followed_and_a_shell_reads_the_arguments_unchanged() {
    let report = failure(check_server(|| SessionsServer::new(Open::default())).seed(1).calls(20_000)).unwrap();
    assert!(report.chars().all(|letter| letter == '\n' || !letter.is_control()), "{report:?}");
    let [open, say] = calls_in(&report)[..] else { panic!("{report}") };
    let script = format!("say() {{ printf %s \"$1\"; }}; {say}");
    let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
    let arguments: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(open.ends_with(&format!("returns {}", arguments["session"])), "{report}");
    assert!(arguments["text"].as_str().unwrap().contains('\''), "{report}");
}
