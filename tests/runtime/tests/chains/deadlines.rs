//! Which calls of a handler inherit its deadline.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use traitwire::{CallContext, CallOptions, Code, RpcClient, RpcResult};

use crate::common::soon;

const CALLERS_TIME: Duration = Duration::from_secs(1);

#[traitwire::service(prefix = "mail")]
trait Mail: Send + Sync {
    /// Takes this long, and returns the seconds that it had.
    #[rpc(timeout = "30s")]
    async fn send(&self, ms: u64) -> RpcResult<u64>;
}

struct SlowMail;

#[traitwire::service]
impl Mail for SlowMail {
    async fn send(&self, ms: u64) -> RpcResult<u64> {
        let left = CallContext::current_deadline().unwrap() - Instant::now();
        sleep(Duration::from_millis(ms)).await;
        Ok(left.as_secs())
    }
}

#[traitwire::service(prefix = "shop")]
trait Shop: Send + Sync {
    /// Sends two mails, which take this long each.
    async fn checkout(&self, ms: u64) -> RpcResult<()>;
    #[rpc(read_only)]
    async fn read(&self) -> RpcResult<u64>;
    #[rpc(detach = false)]
    async fn cancellable(&self) -> RpcResult<u64>;
    async fn forward(&self) -> RpcResult<u64>;
}

struct Till {
    mail: MailStub,
    receipts: mpsc::UnboundedSender<RpcResult<u64>>,
}

#[traitwire::service]
impl Shop for Till {
    async fn checkout(&self, ms: u64) -> RpcResult<()> {
        for _ in 0..2 {
            self.receipts.send(self.mail.send(ms).await).unwrap();
        }
        Ok(())
    }

    async fn read(&self) -> RpcResult<u64> {
        self.mail.send(0).await
    }

    async fn cancellable(&self) -> RpcResult<u64> {
        self.mail.send(0).await
    }

    async fn forward(&self) -> RpcResult<u64> {
        self.mail.with(CallOptions::new().forwarding()).send(0).await
    }
}

fn hurried_shop() -> (ShopStub, mpsc::UnboundedReceiver<RpcResult<u64>>) {
    let (receipts, received) = mpsc::unbounded_channel();
    let till = Till { mail: MailStub::new(RpcClient::in_process(MailServer::new(SlowMail))), receipts };
    let shop = ShopStub::new(RpcClient::in_process(ShopServer::new(till)));
    (shop.with(CallOptions::new().timeout(CALLERS_TIME)), received)
}

/// The first mail is under way when the deadline passes, and the second begins after it.
#[tokio::test(start_paused = true)]
async fn a_write_that_outlives_its_caller_finishes_its_calls() {
    let (shop, mut receipts) = hurried_shop();
    assert_eq!(shop.checkout(1_500).await.unwrap_err().code(), Code::DeadlineExceeded);
    assert_eq!(soon(receipts.recv()).await, Some(Ok(30)));
    assert_eq!(soon(receipts.recv()).await, Some(Ok(30)));
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_ends_with_its_caller_hands_the_deadline_on() {
    let (shop, _receipts) = hurried_shop();
    assert_eq!(shop.read().await, Ok(CALLERS_TIME.as_secs()));
    assert_eq!(shop.cancellable().await, Ok(CALLERS_TIME.as_secs()));
    assert_eq!(shop.forward().await, Ok(CALLERS_TIME.as_secs()));
}
