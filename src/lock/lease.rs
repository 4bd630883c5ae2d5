//! Leases that are renewed in the background.

use std::fmt;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};
use traitwire::{Code, RpcResult};

use crate::services::kv::KvStub;

/// A lease is renewed after this fraction of its TTL, so that a leader change ends before a holder must give up.
///
/// The usual third is too late: `traitwire lock --ttl 10` begins to stop its command 4 s after the last renewal, which
/// would leave 0.7 s for the next one.
const RENEW_AFTER: f64 = 0.15;
/// The holder relies on a lease only for this fraction of its TTL, since clocks may differ a little.
const RELIED_ON: f64 = 0.9;
/// The pause before a renewal is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A lease that is renewed until it is revoked or dropped. Keys that are put with it disappear when it ends.
pub struct Lease {
    id: u64,
    kv: KvStub,
    /// The time until which the lease is certain to last.
    valid_until: watch::Receiver<Instant>,
    renewal: AbortHandle,
}

impl Lease {
    /// Begins a lease that lasts for `ttl` after its last renewal.
    ///
    /// # Errors
    /// If the store does not answer, or refuses the time.
    pub async fn grant(kv: &KvStub, ttl: Duration) -> RpcResult<Self> {
        let sent = Instant::now();
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        let id = kv.grant_lease(ttl_ms, None).await?.lease;
        Ok(Self::renewed_from(sent, kv, id, ttl))
    }

    /// Renews a lease that exists already, now and from now on.
    ///
    /// # Errors
    /// If the store does not answer, or the lease has ended.
    pub async fn keep_alive(kv: &KvStub, id: u64) -> RpcResult<Self> {
        let sent = Instant::now();
        let ttl_ms = kv.renew_lease(id, None).await?.ttl_ms;
        Ok(Self::renewed_from(sent, kv, id, Duration::from_millis(ttl_ms)))
    }

    /// Starts the renewals. The time counts from when the call was sent, since the store cannot have run it sooner.
    fn renewed_from(sent: Instant, kv: &KvStub, id: u64, ttl: Duration) -> Self {
        let (valid, valid_until) = watch::channel(sent + ttl.mul_f64(RELIED_ON));
        let renewal = tokio::spawn(renew(kv.clone(), id, ttl, sent, valid)).abort_handle();
        Self { id, kv: kv.clone(), valid_until, renewal }
    }

    /// The id, for puts.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Completes once it is no longer certain that the lease will last for another `reserve`. Each renewal postpones
    /// that, so this may never complete.
    pub async fn ends_within(&self, reserve: Duration) {
        let mut valid_until = self.valid_until.clone();
        loop {
            let until = *valid_until.borrow_and_update();
            tokio::select! {
                biased;
                // Once the renewals have ended, this fails, and only the sleep is left.
                Ok(()) = valid_until.changed() => {}
                () = sleep_until(until.checked_sub(reserve).unwrap_or(until)) => return,
            }
        }
    }

    /// Stops renewing the lease.
    pub(super) fn stop_renewing(&self) {
        self.renewal.abort();
    }

    /// Ends the lease, and removes its keys.
    ///
    /// # Errors
    /// If the store does not answer. The lease ends by itself then.
    pub async fn revoke(self) -> RpcResult<()> {
        self.stop_renewing();
        self.kv.revoke_lease(self.id, None).await.map(drop)
    }
}

/// Renews a lease until the store no longer has it, and publishes in `valid` until when it is certain to last.
/// `renewed` is when the last successful grant or renewal was sent. Other errors are retried without a limit.
async fn renew(kv: KvStub, id: u64, ttl: Duration, mut renewed: Instant, valid: watch::Sender<Instant>) {
    loop {
        sleep_until(renewed + ttl.mul_f64(RENEW_AFTER)).await;
        let sent = Instant::now();
        match kv.renew_lease(id, None).await {
            Ok(_) => {
                renewed = sent;
                valid.send_replace(sent + ttl.mul_f64(RELIED_ON));
            }
            Err(error) if error.code() == Code::NotFound => {
                // The lease is gone. A time in the past wakes everybody in `ends_within`.
                valid.send_replace(sent);
                return;
            }
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease").field("id", &self.id).finish_non_exhaustive()
    }
}
