//! An operator's request to pause or to resume commands, timers and tasks.

use traitwire::log::Excerpt;

use crate::rsm::DynRsm;
use crate::rsm::log::decision::{Decision, MethodNames};
use crate::rsm::state::pauses::{ALL_METHODS, HELD_FOR_MEMORY};
use crate::services::rsm::{PauseArgs, ReplyErr};

/// Every refusal and every snapshot has the reason of a pause.
const REASON_BYTES_MAX: usize = 256;

impl DynRsm {
    /// Commits a decision that pauses or resumes, for the operator `by`. Fails unless this node leads.
    pub(crate) async fn pause(&self, args: &PauseArgs, by: Option<String>) -> Result<(), ReplyErr> {
        let PauseArgs { method, reason, .. } = args;
        if reason.as_ref().is_some_and(|reason| reason.len() > REASON_BYTES_MAX || reason.contains(char::is_control)) {
            return Err(ReplyErr::Invalid(format!("a reason is one line of at most {REASON_BYTES_MAX} bytes")));
        }
        if reason.as_deref() == Some(HELD_FOR_MEMORY) {
            return Err(ReplyErr::Invalid("that reason marks the leader's own pauses: give another".to_owned()));
        }
        self.wait_until_begun().await?;
        self.confirm_read().await?;
        // A release that had a method may have paused it.
        let mut known = self.with_state(|state| state.pauses.names()).await?;
        known.extend(self.machine_type.pausable_methods());
        let methods = select(known, method).map_err(ReplyErr::Invalid)?;
        let names = Vec::from_iter(methods.keys().map(String::as_str)).join(", ");
        let decision = Decision::Hold { methods, reason: reason.clone(), by: by.clone(), spares_timers: false };
        let changing_pauses = self.leader.changing_pauses.lock().await;
        self.leader.decide_on_request(decision).await?;
        drop(changing_pauses);
        match reason {
            Some(reason) => tracing::info!(methods = names, reason, by, "an operator has paused methods"),
            None => tracing::info!(methods = names, by, "an operator has resumed methods"),
        }
        Ok(())
    }
}

/// The methods that an operator means by a name, an alias or [`ALL_METHODS`].
fn select(known: MethodNames, wanted: &str) -> Result<MethodNames, String> {
    if known.is_empty() {
        return Err("the commands of this state machine have no names, so none can be paused".to_owned());
    }
    if wanted == ALL_METHODS {
        return Ok(known);
    }
    // A pause under an old name is also an alias of the renamed method, which has the complete list of names.
    let by_alias = known.iter().find(|(_, aliases)| aliases.iter().any(|alias| alias == wanted));
    if let Some((name, aliases)) = by_alias.or_else(|| known.get_key_value(wanted)) {
        return Ok(MethodNames::from([(name.clone(), aliases.clone())]));
    }
    let names = Vec::from_iter(known.into_keys()).join(", ");
    Err(format!("`{}` is none of the commands, timers and tasks: {names}", Excerpt(wanted)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_an_alias_or_a_star_selects_methods() {
        let known = MethodNames::from([
            ("add".to_owned(), Vec::new()),
            ("done".to_owned(), Vec::new()),
            ("finish".to_owned(), vec!["done".to_owned()]),
        ]);
        for (wanted, expected) in
            [("add", Some("add")), ("done", Some("finish")), ("*", Some("add done finish")), ("ad", None), ("", None)]
        {
            let selected = select(known.clone(), wanted).map(|methods| Vec::from_iter(methods.into_keys()).join(" "));
            assert_eq!(selected.ok().as_deref(), expected, "{wanted}");
        }
        assert!(select(MethodNames::new(), "*").is_err());
    }
}
