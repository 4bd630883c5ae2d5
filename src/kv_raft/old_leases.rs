//! Ends leases in a cluster that cannot use timers yet: a member runs an earlier release, or the version is held.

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

/// A failed leader adds at most this part (an eighth) to the time that a lease has left, or [`UNNOTED_MIN`].
const UNNOTED_PART: u32 = 8;
const UNNOTED_MIN: Duration = Duration::from_millis(250);

/// Submits `lease.expire` whenever this node leads and a lease has expired. The command also notes the time, from which
/// a new leader continues.
pub(super) async fn end_leases_until_upgraded(rsm: Weak<RsmHandle<Machine<KvCalls<KvState>>>>) {
    let expire = RawValue::from_string(r#"{"lease.expire":{}}"#.to_owned()).expect("a constant is valid JSON");
    loop {
        tokio::time::sleep(LEASE_CHECK).await;
        let Some(rsm) = rsm.upgrade().filter(|rsm| !rsm.runs_timers_of("Kv", LEASE_TIMER_VERSION)) else { return };
        let Some(time) = rsm.log_time() else { continue };
        let is_due = |cx: &ApplyContext, machine: &Machine<KvCalls<KvState>>| {
            let Some(due) = machine.state().next_lease_due() else { return false };
            let unnoted_max = (due.saturating_sub(cx.time()) / UNNOTED_PART).max(UNNOTED_MIN);
            time >= due.min(cx.time() + unnoted_max)
        };
        if rsm.try_peek(is_due) == Some(true)
            && let Err(error) = rsm.submit_raw(&expire, None).await
        {
            tracing::debug!(%error, "leases could not be ended yet");
        }
    }
}
