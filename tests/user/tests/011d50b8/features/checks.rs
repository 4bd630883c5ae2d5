//! FROZEN: never edit. `check` and `check_server`, with all their options.

use std::time::Duration;

use traitwire::{Check, CheckSummary, Code, RpcError, RpcResult, check_server};
use traitwire_raft::replicated::check;

#[traitwire::service(prefix = "safe", replicated)]
trait Safe {
    fn unlock(&mut self, password: String);
    fn look(&self) -> RpcResult<u8>;
    /// Changes the state, and then says that it has not.
    fn force(&mut self) -> RpcResult<()>;
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Door {
    is_open: bool,
    dents: u64,
}

impl Safe for Door {
    fn unlock(&mut self, password: String) {
        self.is_open = password == "open sesame";
    }

    fn look(&self) -> RpcResult<u8> {
        if self.is_open { Ok(7) } else { Err(RpcError::new(Code::PermissionDenied, "the safe is locked")) }
    }

    fn force(&mut self) -> RpcResult<()> {
        self.dents += 1;
        Err(RpcError::invalid_argument("the door holds"))
    }
}

#[traitwire::service(prefix = "scale")]
trait Scale: Send + Sync {
    async fn double(&self, grams: u8) -> RpcResult<u16>;
    async fn calibrate(&self) -> RpcResult<()>;
}

struct Kitchen;

#[traitwire::async_trait]
impl Scale for Kitchen {
    async fn double(&self, grams: u8) -> RpcResult<u16> {
        Ok(2 * u16::from(grams))
    }

    async fn calibrate(&self) -> RpcResult<()> {
        panic!("the weight is missing")
    }
}

#[test]
fn a_prepared_check_reaches_a_guarded_method() {
    let check: Check<'_> = check::<SafeCalls<Door>>(Door::default);
    let summary: CheckSummary = check
        .seed(7)
        .calls(200)
        .replays(2)
        .timeout(Duration::from_secs(5))
        .skip("safe.force")
        .prepare(async |client| SafeStub::new(client).unlock("open sesame".to_owned()).await.unwrap())
        .run();
    assert!(summary.successes("safe.look") > 0, "{summary}");
    let _: &[String] = summary.notes();
}

#[test]
#[should_panic(expected = "safe.force")]
fn a_check_finds_a_change_that_an_error_denies() {
    check::<SafeCalls<Door>>(Door::default).calls(200).run();
}

#[tokio::test]
async fn a_plain_server_is_checked() {
    let summary = check_server(|| ScaleServer::new(Kitchen)).calls(3).skip("scale.calibrate").verbose().await;
    assert!(summary.successes("scale.double") > 0, "{summary}");
}

#[tokio::test]
#[should_panic(expected = "scale.calibrate")]
async fn a_check_finds_a_panic() {
    check_server(|| ScaleServer::new(Kitchen)).calls(200).await;
}
