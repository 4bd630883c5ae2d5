//! A command on its way into the log.

use serde_json::value::RawValue;

use crate::rsm::idempotency::LoggedKey;
use crate::services::rsm::Ticket;

/// A command for the log.
#[derive(Clone, Copy)]
pub(crate) struct Submission<'a> {
    pub(crate) command: &'a RawValue,
    /// The name of its method, if it was checked before. An invalid command can stop every node of the cluster.
    pub(crate) checked: Option<&'static str>,
    pub(crate) request_id: Option<Ticket>,
    pub(crate) caller: Option<&'a str>,
    /// Only for replicated services, whose callers can tell a replay from a reply.
    pub(crate) key: Option<LoggedKey>,
}
