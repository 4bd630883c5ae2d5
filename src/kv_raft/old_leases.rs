//! Expires leases in a store whose log is below the version with timers. That lasts while a member is down.

use std::sync::Weak;
use std::time::Duration;

use serde_json::value::RawValue;
use traitwire_raft::replicated::Machine;
use traitwire_raft::rsm::ApplyContext;

use super::rsm::RsmHandle;
use crate::services::kv::KvCalls;
use crate::state::{KvState, LEASE_TIMER_VERSION};

/// How often a leader looks for expired leases.
const LEASE_CHECK: Duration = Duration::from_millis(50);

/// A new leader continues from the log time of the last entry, so the time since then is added to every lease. The
/// leader therefore writes an entry after an eighth of the time that the first lease has left: after 10 s, if 80 s are
/// left.
const UNRECORDED_DIVISOR: u32 = 8;
/// The shortest interval of those entries, which would otherwise shrink toward zero as the lease runs out.
const UNRECORDED_MIN: Duration = Duration::from_millis(250);

/// Submits `lease.expire` whenever this node leads and a lease has expired. Returns once the cluster's timers expire
/// the leases, or the node is dropped.
///
/// While there are leases, it also submits the command if the last entry is too old, only to record the log time. A new
/// leader continues from the time of the last entry, so any time that is not recorded would prolong every lease.
pub(super) async fn expire_leases_until_upgraded(rsm: Weak<RsmHandle<Machine<KvCalls<KvState>>>>) {
    let expire = RawValue::from_string(r#"{"lease.expire":{}}"#.to_owned()).expect("a constant is valid JSON");
    loop {
        tokio::time::sleep(LEASE_CHECK).await;
        let Some(rsm) = rsm.upgrade() else { return };
        if rsm.version_of("Kv") >= LEASE_TIMER_VERSION {
            return;
        }
        // The log time that a new entry would get. Only a leader has one; `cx.time()` below is that of the last entry.
        let Some(time) = rsm.log_time() else { continue };
        let is_due = |cx: &ApplyContext, machine: &Machine<KvCalls<KvState>>| {
            let Some(due) = machine.state().next_lease_due() else { return false };
            let unrecorded_max = (due.saturating_sub(cx.time()) / UNRECORDED_DIVISOR).max(UNRECORDED_MIN);
            let has_expired = time >= due;
            let must_record_time = time >= cx.time() + unrecorded_max;
            has_expired || must_record_time
        };
        // `try_peek` gives `None` while the state is being restored. The next round looks again.
        if rsm.try_peek(is_due) == Some(true)
            && let Err(error) = rsm.submit_raw(&expire, None).await
        {
            tracing::debug!(%error, "leases could not be ended yet");
        }
    }
}
