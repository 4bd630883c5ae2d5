//! A put that is sent more than once: what its copies carry, and when it becomes `Maybe`. The decisions are pure, and
//! the same for all clients.

use std::time::{Duration, SystemTime};

use serde::Serialize;
use tokio::time::Instant;
use traitwire::{Executed, KVError, RpcError, Version};
use traitwire_raft::client::command_id::{CommandId, CopyRefusal};

use super::Failure;
use crate::rules;
use crate::services::kv::{Fence, PutReply};

/// What is known of a put after some attempts.
///
/// A refusal is definite only if no earlier attempt can have been executed. After one that may have been, `Version` may
/// be the put's own effect; and after `NoKey` a late copy of the put may still be applied, once others have brought the
/// key to its version. Both become `Maybe`. `Ok` is always definite.
///
/// The version does not keep a put from being applied twice, because a deleted key begins again at 0. That takes a
/// request id or a [`CommandId`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PutAttempts {
    maybe_executed: bool,
}

impl PutAttempts {
    /// An attempt has failed, after which the put is sent again.
    pub(crate) fn failed(&mut self, executed: Executed) {
        self.maybe_executed |= executed == Executed::Unknown;
    }

    /// Whether a failed attempt may have been executed.
    pub(crate) fn is_maybe_executed(self) -> bool {
        self.maybe_executed
    }

    /// The result of the put, given the answer to its last attempt: that answer, or `Maybe` if a refusal is not
    /// definite.
    pub(crate) fn result(self, answer: Result<(), KVError>) -> Result<(), KVError> {
        match answer {
            Err(_) if rules::refusal_is_in_doubt(self.maybe_executed) => Err(KVError::Maybe),
            definite => definite,
        }
    }

    /// The result of the put, given the reply to its last attempt. A refusal becomes `Maybe` if an earlier attempt may
    /// have been executed. A definite refusal of the version carries the version that the key has.
    pub(crate) fn answered<Missed>(self, reply: PutReply) -> Result<(), Failure<Missed>> {
        let answer = match reply.err {
            None => Ok(()),
            Some(error) => Err(error),
        };
        self.result(answer).map_err(|error| match error {
            KVError::Version => Failure::OtherVersion(reply.version),
            KVError::NoKey | KVError::Maybe => Failure::Kv(error),
        })
    }

    /// The error of a put whose last attempt has failed with `last`. It says "may have been executed" if any attempt
    /// may have been.
    pub(crate) fn final_error(self, last: RpcError) -> RpcError {
        if rules::failure_is_in_doubt(self.maybe_executed) { last.maybe_executed() } else { last }
    }
}

/// The arguments of `put` as its stub writes them, after an id.
#[derive(Serialize)]
pub(super) struct PutWithId<'a> {
    #[serde(rename = "_traitwire_id")]
    pub(super) id: CommandId,
    pub(super) key: &'a str,
    pub(super) value: &'a str,
    pub(super) version: Version,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lease: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fence: Option<&'a Fence>,
}

/// The id for the next copy of a put, after a single server has refused one. `None` if a copy may have run, which makes
/// the put `Maybe`. `under_way` is the age of the oldest copy that may have reached the server.
///
/// A client that is new, or has not put for long, names a revision that the server no longer remembers. But if the
/// server remembers the last 60 s and the put began 2 s ago, no copy has run, and the put can name the current one.
pub(super) fn renewed(id: CommandId, refusal: CopyRefusal, under_way: Duration) -> Option<CommandId> {
    match refusal {
        CopyRefusal::Repeated => None,
        CopyRefusal::Uncertain { revision, remembered } => {
            // The two times come from two clocks, and the server's may run up to a tenth faster.
            let under_way_at_server = under_way.saturating_add(under_way / 10);
            if under_way_at_server < remembered { Some(CommandId { after: revision, ..id }) } else { None }
        }
    }
}

/// Measures a time that must not come out too short. The monotonic clock may stop while the machine is suspended, and
/// the date can be set back, so this reads both.
pub(super) struct Stopwatch {
    began_at: Instant,
    began_date: SystemTime,
}

impl Stopwatch {
    pub(super) fn start() -> Self {
        Self { began_at: Instant::now(), began_date: SystemTime::now() }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.began_at.elapsed().max(self.began_date.elapsed().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::kv::KvPutArgs;

    #[test]
    fn a_put_goes_on_only_if_the_server_remembers_all_of_its_time() {
        let id = CommandId { number: 1, after: 0 };
        let uncertain = |ms| CopyRefusal::Uncertain { revision: 7, remembered: Duration::from_millis(ms) };
        for (refusal, under_way_ms, expected) in [
            (CopyRefusal::Repeated, 0, None),
            (uncertain(1_101), 1_000, Some(CommandId { number: 1, after: 7 })),
            (uncertain(1_100), 1_000, None),
            (uncertain(0), 0, None),
        ] {
            assert_eq!(renewed(id, refusal, Duration::from_millis(under_way_ms)), expected, "{refusal:?}");
        }
    }

    #[test]
    fn without_its_id_a_put_is_that_of_the_stub() {
        for (lease, fence) in [(None, None), (Some(3), Some(Fence { lock: "l".to_owned(), token: 4 }))] {
            let id = CommandId::new(9);
            let put = PutWithId { id, key: "k", value: "v", version: 2, lease, fence: fence.as_ref() };
            let sent = serde_json::to_vec(&put).unwrap();
            let of_stub = KvPutArgs { key: "k".to_owned(), value: "v".to_owned(), version: 2, lease, fence };
            assert_eq!(CommandId::remove(sent.into()), serde_json::to_vec(&of_stub).unwrap());
        }
    }

    #[test]
    fn an_error_promises_nothing_that_an_earlier_attempt_may_have_broken() {
        let last = || RpcError::unavailable("connection refused").not_executed();
        let mut put = PutAttempts::default();
        put.failed(Executed::No);
        assert_eq!(put.final_error(last()).executed(), Executed::No);
        put.failed(Executed::Unknown);
        put.failed(Executed::No);
        assert_eq!(put.final_error(last()).executed(), Executed::Unknown);
    }

    fn check(failed: &[Executed], answer: Result<(), KVError>, expected: Result<(), KVError>) {
        let mut put = PutAttempts::default();
        failed.iter().for_each(|executed| put.failed(*executed));
        assert_eq!(put.result(answer), expected, "{failed:?}");
    }

    #[test]
    fn a_refusal_is_definite_until_an_attempt_may_have_been_executed() {
        use Executed::{No, Unknown};
        for refusal in [KVError::Version, KVError::NoKey] {
            check(&[], Err(refusal), Err(refusal));
            check(&[No], Err(refusal), Err(refusal));
            check(&[Unknown], Err(refusal), Err(KVError::Maybe));
            check(&[Unknown, No], Err(refusal), Err(KVError::Maybe));
        }
        check(&[Unknown], Ok(()), Ok(()));
        check(&[], Err(KVError::Maybe), Err(KVError::Maybe));
    }
}
