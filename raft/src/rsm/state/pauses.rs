//! The commands that an operator has paused.
//!
//! Each node refuses them when it applies their entries. So none runs after the entry of its pause, whatever was in
//! flight, and a retry of one that ran before still gets its reply.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use traitwire::{Code, RpcError};
use traitwire_raft_client::replicated::call::LoggedCall;

use crate::program_name::program_name;
use crate::services::rsm::ReplyErr;

/// By the name of the command. Snapshots save this, so the names of the fields are stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::rsm) struct Pauses(BTreeMap<String, Pause>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Pause {
    reason: String,
    /// The leader lists them, since the binaries of the nodes may know different ones.
    aliases: Vec<String>,
}

impl Pause {
    fn covers(&self, own_name: &str, name: &str) -> bool {
        own_name == name || self.aliases.iter().any(|alias| alias == name)
    }
}

impl Pauses {
    pub(in crate::rsm) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a command is paused under this name.
    pub(in crate::rsm) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Pauses a command, or resumes it without a reason. A release may have renamed it since an earlier pause.
    pub(super) fn set(&mut self, method: String, aliases: Vec<String>, reason: Option<String>) {
        self.0.retain(|name, pause| !pause.covers(name, &method) && !aliases.contains(name));
        if let Some(reason) = reason {
            self.0.insert(method, Pause { reason, aliases });
        }
    }

    /// The error for the caller of a command, if that is paused.
    pub(super) fn refusal(&self, command: &str) -> Option<ReplyErr> {
        if self.is_empty() {
            return None;
        }
        let (called, _) = LoggedCall::parts(command).ok()?;
        let (name, pause) = self.0.iter().find(|(name, pause)| pause.covers(name, called))?;
        let error = RpcError::new(Code::FailedPrecondition, format!("`{name}` is paused: {}", pause.reason));
        Some(ReplyErr::Failed(error.with_reason("paused").not_executed()))
    }

    /// A message for the operator. `None` if nothing is paused.
    pub(in crate::rsm) fn describe(&self) -> Option<String> {
        if self.is_empty() {
            return None;
        }
        let each: Vec<_> =
            self.0.iter().map(|(name, pause)| format!("`{name}` is paused ({})", pause.reason)).collect();
        Some(format!("{}: `{} method resume` ends that", each.join(", "), program_name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_paused_under_each_of_its_names_and_however_it_is_written() {
        let mut pauses = Pauses::default();
        pauses.set("finish".into(), vec!["done".into()], Some("a bug".into()));
        for (command, is_refused) in [
            (r#"{"finish":{}}"#, true),
            (r#"{ "finish" : {} }"#, true),
            (r#"{"done":{}}"#, true),
            (r#"{"add":{"finish":1}}"#, false),
        ] {
            assert_eq!(pauses.refusal(command).is_some(), is_refused, "{command}");
        }
        pauses.set("complete".into(), vec!["finish".into()], None);
        assert!(pauses.is_empty(), "a renamed command resumes");
    }
}
