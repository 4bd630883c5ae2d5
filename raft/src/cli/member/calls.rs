//! Calls the members of a cluster, one after the other, until one answers.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};
use traitwire::{Retry, RpcError};

use crate::cli::arguments::Endpoints;
use crate::cli::failure::{Failure, MAYBE, USAGE};
use crate::services::member::{MemberErr, MemberList, Members as _, MembersStub};

/// The exit code for a change that was refused.
pub(super) const REFUSED: u8 = 3;

/// How long the nodes are tried if none answers.
const ANSWER_TIME: Duration = Duration::from_secs(10);
/// The pause before all nodes are tried again.
const PAUSE: Duration = Duration::from_millis(100);

/// How long to look for a node that knows the leader. Elections and restarts take less.
const LEADER_TIME: Duration = Duration::from_secs(3);

/// The members that a command calls. It learns of others from each list, because the given ones may leave.
pub(super) struct Calls {
    endpoints: Endpoints,
    given: Vec<MembersStub>,
    learned: BTreeMap<String, MembersStub>,
    /// The index of the node that answered last.
    current: usize,
    /// How long a call may take altogether.
    limit: Duration,
    may_have_acted: bool,
}

impl Calls {
    pub(super) fn new(endpoints: &Endpoints, time: Duration) -> Self {
        let given = endpoints.clients(None).map(|(_, client)| MembersStub::new(client)).collect();
        Self {
            endpoints: endpoints.clone(),
            given,
            learned: BTreeMap::new(),
            current: 0,
            limit: time,
            may_have_acted: false,
        }
    }

    /// Whether a call without an answer may have taken effect.
    pub(super) fn may_have_acted(&self) -> bool {
        self.may_have_acted
    }

    fn stubs(&self) -> Vec<MembersStub> {
        self.given.iter().chain(self.learned.values()).cloned().collect()
    }

    /// Sends a change to each node in turn until one answers.
    pub(super) async fn call<T, F>(&mut self, call: impl Fn(MembersStub) -> F) -> Result<T, MemberErr>
    where
        F: Future<Output = Result<T, MemberErr>>,
    {
        self.call_any(true, call).await
    }

    /// `acts` says whether a call without an answer may have taken effect.
    async fn call_any<T, F>(&mut self, acts: bool, call: impl Fn(MembersStub) -> F) -> Result<T, MemberErr>
    where
        F: Future<Output = Result<T, MemberErr>>,
    {
        let began = Instant::now();
        let end = began + self.limit.min(ANSWER_TIME);
        loop {
            let stubs = self.stubs();
            let mut last: Option<MemberErr> = None;
            for step in 0..stubs.len() {
                let place = (self.current + step) % stubs.len();
                let left = self.limit.saturating_sub(began.elapsed());
                let Ok(outcome) = timeout(left, call(stubs[place].clone())).await else {
                    self.may_have_acted |= acts;
                    let late = || MemberErr::NoAnswer {
                        message: "no answer in time".to_owned(),
                        submitted: acts,
                        cause: None,
                    };
                    return Err(self.in_doubt(last.unwrap_or_else(late)));
                };
                let error = match outcome {
                    Err(error) if is_worth_another(&error) => error,
                    outcome => {
                        self.current = place;
                        return outcome.map_err(|error| self.in_doubt(error));
                    }
                };
                self.may_have_acted |= error.may_be_submitted();
                last = Some(error);
            }
            if let Some(error) = last
                && Instant::now() + PAUSE >= end
            {
                return Err(self.in_doubt(error));
            }
            sleep(PAUSE).await;
        }
    }

    /// Corrects an error that rules out any effect: it does not speak for earlier attempts without an answer.
    fn in_doubt(&self, error: MemberErr) -> MemberErr {
        match error {
            MemberErr::NoAnswer { message, cause, .. } if self.may_have_acted => {
                MemberErr::NoAnswer { message, submitted: true, cause }
            }
            MemberErr::NotLeader { .. } | MemberErr::NotReady if self.may_have_acted => {
                MemberErr::NoAnswer { message: error.to_string(), submitted: true, cause: None }
            }
            error => error,
        }
    }

    /// Lists the members, if possible as a node that knows the leader sees them.
    pub(super) async fn list_with_leader(&mut self) -> Result<MemberList, MemberErr> {
        let end = Instant::now() + self.limit.min(LEADER_TIME);
        loop {
            let list = self.list().await?;
            if list.leader.is_some() || Instant::now() + PAUSE >= end {
                return Ok(list);
            }
            self.current += 1;
            sleep(PAUSE).await;
        }
    }

    /// Lists the members as any node sees them.
    pub(super) async fn list(&mut self) -> Result<MemberList, MemberErr> {
        let list = self.call_any(false, |stub| async move { stub.list().await }).await?;
        for url in list.members.iter().filter_map(|member| member.url.as_deref()) {
            if !self.learned.contains_key(url) {
                let client = self.endpoints.client(url).retry(Retry::only_declared()).build();
                self.learned.insert(url.to_owned(), MembersStub::new(client));
            }
        }
        Ok(list)
    }
}

/// Whether another node may succeed. Repeating a change is harmless.
fn is_worth_another(error: &MemberErr) -> bool {
    error.is_transient() || matches!(error, MemberErr::NoAnswer { .. })
}

/// Turns the error of a call into a failure of the command.
pub(super) fn failure(error: MemberErr) -> Failure {
    let message = error.to_string();
    let exit_code = match &error {
        MemberErr::NoAnswer { submitted: true, .. } => MAYBE,
        MemberErr::NoAnswer { .. }
        | MemberErr::NotLeader { .. }
        | MemberErr::NotReady
        | MemberErr::Unimplemented(_)
        | MemberErr::Denied(_) => 1,
        MemberErr::InvalidUrl(_) => USAGE,
        MemberErr::InProgress(_)
        | MemberErr::NoMember { .. }
        | MemberErr::Exists { .. }
        | MemberErr::LastVoter { .. }
        | MemberErr::NoMajority { .. }
        | MemberErr::DiskFull
        | MemberErr::Unreachable { .. }
        | MemberErr::Unsuitable { .. } => REFUSED,
    };
    let executed = if error.may_be_submitted() { "unknown" } else { "no" };
    let failure = Failure::with_code(exit_code, message).with("executed", executed);
    let (code, fields) = match serde_json::to_value(&error) {
        Ok(Value::String(code)) => (code, Value::Null),
        Ok(Value::Object(object)) => object.into_iter().next().unwrap_or_default(),
        // These variants are never sent: the server belongs to no cluster, or denies the call.
        Ok(_) | Err(_) => (RpcError::from(error.clone()).code().as_str().to_owned(), Value::Null),
    };
    let fields = fields.as_object().cloned().unwrap_or_default();
    // The error object already has a message.
    let fields = fields.into_iter().filter(|(name, _)| name != "message");
    fields.fold(failure.with("code", code), |failure, (name, value)| failure.with(&name, value))
}
