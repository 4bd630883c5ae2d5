//! When a put that was sent more than once becomes `Maybe`. Pure, and the same for all clients.

use traitwire::{Executed, KVError, RpcError};

use super::Failure;
use crate::bugs::ServiceBug;
use crate::services::kv::PutReply;

/// What is known of a put after some attempts.
///
/// A refusal is definite only if no earlier attempt can have been executed. After one that may have been, `Version` may
/// be the put's own effect; and after `NoKey` a late copy of the put may still be applied, once others have brought the
/// key to its version. Both become `Maybe`. `Ok` is always definite, because a key takes one put at each version.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PutAttempts {
    maybe_executed: bool,
}

impl PutAttempts {
    /// An attempt has failed, after which the put is sent again.
    pub(crate) fn failed(&mut self, executed: Executed) {
        self.maybe_executed |= executed == Executed::Unknown;
    }

    /// The result of the put, given the answer to its last attempt: that answer, or `Maybe` if a refusal is not
    /// definite.
    pub(crate) fn result(self, answer: Result<(), KVError>) -> Result<(), KVError> {
        match answer {
            Err(_) if ServiceBug::MaybeAsVersion.is_seeded() => answer,
            // A refused put is `Maybe` if an earlier copy may have been executed: that copy may be why it was refused.
            Err(_) if self.maybe_executed => Err(KVError::Maybe),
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
        if ServiceBug::LastErrorCounts.is_seeded() {
            return last;
        }
        // Even if the last copy was certainly not executed, an earlier one may have been.
        if self.maybe_executed { last.maybe_executed() } else { last }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
