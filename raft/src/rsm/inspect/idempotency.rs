//! Finds the commands that have used an idempotency key.
//!
//! A state has only the hash of a key with the name of its caller. So without that name, each caller is tried.

use serde_json::value::RawValue;
use traitwire::{RpcError, RpcResult};
use traitwire_raft_client::replicated::call::{method_of_outcome, read_outcome};

use super::{date, raw_json};
use crate::reflect::json::on_one_line;
use crate::rsm::idempotency::LoggedKey;
use crate::rsm::outcome::CommandOutcome;
use crate::rsm::state::AppliedState;
use crate::services::replicated::key_header::key_text;
use crate::services::rsm::CommandKey;
use crate::services::state::{StateKeyArgs, StateKeyUse};

/// How many callers are tried. Each costs a hash.
const CALLERS_MAX: usize = 5_000;

/// The replies that one answer shows may have this many bytes, and one more reply.
const REPLY_BYTES_MAX: usize = 4 << 20;

pub(super) fn find_uses(state: &AppliedState, args: &StateKeyArgs) -> RpcResult<Vec<StateKeyUse>> {
    let too_many = || RpcError::invalid_argument("too many callers have keys to search them all: name the caller");
    let keys = &state.dedup.keys;
    let mut callers = vec![args.caller.clone()];
    if args.caller.is_none() {
        callers.extend(keys.holders().filter_map(|holder| holder.caller).take(CALLERS_MAX).map(Some));
    }
    if callers.len() > CALLERS_MAX {
        return Err(too_many());
    }
    let key = CommandKey { text: key_text(args.key.as_bytes()), fingerprint: 0, lifetime_s: 0 };
    let now_ms = state.handles.clock.applied_ms();
    let offset_ms = state.handles.calendar.setting().offset_ms;
    let mut uses = Vec::new();
    let mut bytes = 0;
    for caller in callers {
        let Some((end_ms, reply)) = keys.stored_reply(LoggedKey::new(caller.as_deref(), &key), now_ms) else {
            continue;
        };
        if bytes > REPLY_BYTES_MAX {
            return Err(too_many());
        }
        bytes += reply.len();
        uses.push(describe(caller, end_ms.saturating_add(offset_ms), reply));
    }
    Ok(uses)
}

/// Describes the stored outcome of a command, whose key expires at a date.
fn describe(caller: Option<String>, expiry_ms: u64, stored: String) -> StateKeyUse {
    let method = method_of_outcome(&stored);
    let outcome = CommandOutcome::from_stored(stored).for_caller().map_err(RpcError::from).and_then(read_outcome);
    let (reply, error) = match outcome {
        Ok(reply) => (raw_json(on_one_line(&String::from_utf8_lossy(&reply))), None),
        Err(error) => (Box::<RawValue>::default(), Some(error.to_string())),
    };
    StateKeyUse { caller, expires: date(expiry_ms), method, reply, error }
}
