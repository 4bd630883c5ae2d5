//! Methods that a check cannot reach, and the options that lead there.

use std::io::{self, Read};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use traitwire::{CallOptions, Check, Code, RpcError, RpcResult, check_server};
use traitwire_raft::Caller;
use traitwire_raft::replicated::check;
use traitwire_raft::rsm::Snapshot;

use crate::mistakes::claims::{Shelves, ShopCalls};
use crate::{failure, replicated};

#[traitwire::service]
trait Forms: Send + Sync {
    async fn password(&self, #[schemars(pattern(r"^(?=.*\d).{8,}$"))] secret: Option<String>) -> RpcResult<()>;
    async fn shown(&self, #[schemars(pattern("^(?!x)ok$"), example = &"ok")] word: String) -> RpcResult<()>;
    async fn peer(&self, address: SocketAddr, weight: u8) -> RpcResult<()>;
    async fn poll(&self) -> RpcResult<()>;
}

struct Strict;

#[traitwire::service]
impl Forms for Strict {
    async fn password(&self, secret: Option<String>) -> RpcResult<()> {
        assert!(secret.is_none_or(|secret| secret.len() >= 8));
        Ok(())
    }

    async fn shown(&self, word: String) -> RpcResult<()> {
        assert_eq!(word, "ok");
        Ok(())
    }

    async fn peer(&self, _address: SocketAddr, _weight: u8) -> RpcResult<()> {
        Ok(())
    }

    async fn poll(&self) -> RpcResult<()> {
        std::future::pending().await
    }
}

fn forms() -> Check<'static> {
    check_server(|| FormsServer::new(Strict)).seed(1).calls(200)
}

#[test]
fn a_method_that_cannot_be_called_fails_with_a_remedy() {
    let quick = || forms().skip("poll");
    for (check, words) in [
        (quick(), ["arguments for `password`: `secret`: the pattern", "#[schemars(example = ..)]"]),
        (quick().skip("password"), ["`peer` has never run", r#".skip("peer")"#]),
        (quick().calls(0), ["was never called", ".calls(..)"]),
        (quick().skip("pear"), ["cannot skip", "did you mean `peer`?"]),
        (quick().skip("password").skip("shown").skip("peer"), ["no method to check", "all are skipped"]),
    ] {
        let report = failure(check).unwrap();
        assert!(words.iter().all(|word| report.contains(word)), "{report}");
    }
}

#[traitwire::service]
trait Lamp: Send + Sync {
    async fn on(&self) -> RpcResult<()>;
    async fn off(&self) -> RpcResult<()>;
}

#[traitwire::service]
impl Lamp for Strict {
    async fn on(&self) -> RpcResult<()> {
        Ok(())
    }

    async fn off(&self) -> RpcResult<()> {
        Ok(())
    }
}

#[tokio::test]
async fn a_method_that_chance_has_left_out_is_called_in_the_end() {
    let summary = check_server(|| LampServer::new(Strict)).seed(1).calls(1).await;
    assert!(summary.successes("on") > 0 && summary.successes("off") > 0, "{summary}");
}

#[tokio::test]
async fn prepared_values_are_reused_and_a_method_may_wait_forever() {
    let prepared = forms().prepare(async |client| {
        let forms = FormsStub::new(client);
        forms.password(Some("sesame 123".to_owned())).await.unwrap();
        forms.peer("192.0.2.1:80".parse().unwrap(), 1).await.unwrap();
    });
    let summary = prepared.timeout(std::time::Duration::from_millis(10)).await;
    assert!(["password", "shown", "peer"].iter().all(|method| summary.successes(method) > 0), "{summary}");
    assert!(matches!(summary.notes(), [note] if note.starts_with("`poll` hangs") && note.ends_with("call poll '{}'")));
}

#[traitwire::service(prefix = "vault", replicated)]
trait Vault {
    fn unlock(&mut self, cx: &VaultContext) -> RpcResult<u64>;
    #[rpc(timer)]
    fn tick(&mut self, cx: &VaultContext);
}

#[derive(Default, Serialize, Deserialize)]
struct Salt(u64);

impl Vault for Salt {
    fn unlock(&mut self, cx: &VaultContext) -> RpcResult<u64> {
        if cx.caller() != Some("root") {
            return Err(RpcError::new(Code::PermissionDenied, "only for root"));
        }
        self.tick(cx);
        Ok(self.0)
    }

    fn tick(&mut self, cx: &VaultContext) {
        cx.timer("tick").after(std::time::Duration::ZERO).tick();
    }
}

/// Neither the random initial state nor the timer that never stops is a failure.
#[test]
fn a_prepared_caller_reaches_what_the_notes_have_named() {
    let vault = || check::<VaultCalls<Salt>>(|| Salt(fastrand::u64(..))).seed(1).calls(50);
    let summary = vault().run();
    let [method, timer] = summary.notes() else { panic!("{summary:?}") };
    assert!(method.contains("none of 50 calls of `vault.unlock`") && method.contains("only for root"), "{method}");
    assert_eq!(timer, "the timer `vault.tick` has never run");
    assert_eq!(summary.to_string(), "vault.unlock  0 of 50 calls succeeded\nvault.tick    0 timers ran\n");

    let as_root = CallOptions::new().extension(Caller::Client("root".to_owned()));
    let prepared = vault().prepare(async |client| {
        VaultStub::new(client).with(as_root).unlock().await.unwrap();
    });
    assert!(prepared.run().notes().is_empty());
}

#[test]
fn services_that_share_a_log_are_checked_together() {
    let report = failure(replicated::<(VaultCalls<Salt>, ShopCalls<Shelves<true>>)>()).unwrap();
    assert!(report.contains("shop.buy") && !report.contains("vault"), "{report}");
}

#[derive(Default)]
struct Opaque;

impl Snapshot for Opaque {
    fn snapshot(&self) -> Box<dyn Read + Send> {
        Box::new(io::empty())
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

impl Vault for Opaque {
    fn unlock(&mut self, _: &VaultContext) -> RpcResult<u64> {
        Ok(0)
    }

    fn tick(&mut self, _: &VaultContext) {}
}

#[test]
fn a_state_without_a_digest_gets_a_note() {
    let summary = replicated::<VaultCalls<Opaque>>().calls(10).run();
    assert!(summary.notes().iter().any(|note| note.contains("add_to_digest")), "{summary:?}");
}

#[traitwire::service(prefix = "sum", replicated)]
trait FirstSum {
    fn add(&mut self, by: u8);
}

#[traitwire::service(prefix = "sum", replicated, version = 2)]
trait Sum {
    fn add(&mut self, by: u8);

    /// Succeeds for one value in fifty.
    fn guess(&mut self, cx: &SumContext) -> RpcResult<()>;

    #[rpc(upgrade)]
    fn upgrade(&mut self, cx: &SumContext, to: u32);

    #[rpc(timer)]
    fn migrate(&mut self);
}

impl FirstSum for u64 {
    fn add(&mut self, by: u8) {
        *self += u64::from(by);
    }
}

impl Sum for u64 {
    fn add(&mut self, by: u8) {
        *self += u64::from(by);
    }

    fn guess(&mut self, cx: &SumContext) -> RpcResult<()> {
        if cx.random().is_multiple_of(50) { Ok(()) } else { Err(RpcError::not_found("wrong")) }
    }

    fn upgrade(&mut self, cx: &SumContext, _: u32) {
        cx.timer("migration").after(std::time::Duration::ZERO).migrate();
    }

    fn migrate(&mut self) {}
}

#[test]
fn the_calls_after_an_upgrade_count_and_a_rare_success_gets_a_note() {
    let has_note = |notes: &[String], words: &str| notes.iter().any(|note| note.contains(words));
    let alone = replicated::<SumCalls<u64>>().run();
    assert!(has_note(alone.notes(), "`sum.migrate` has never run"), "{alone:?}");
    assert!(has_note(alone.notes(), "`sum.guess` rarely succeeds"), "{alone:?}");
    let upgraded = replicated::<SumCalls<u64>>().upgraded_from(replicated::<FirstSumCalls<u64>>()).run();
    assert!(upgraded.successes("sum.migrate") > 0 && !has_note(upgraded.notes(), "never run"), "{upgraded:?}");
}
