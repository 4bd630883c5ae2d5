//! Polls with free answers. Mistake: `decide` breaks a tie by the iteration order of a `HashMap`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, ServiceError};

/// Polls in which each voter writes an answer.
#[traitwire::service(prefix = "polls", replicated)]
pub(crate) trait Polls {
    /// Starts a poll and returns its number.
    fn ask(&mut self, question: String) -> u64;

    /// Casts or changes a vote.
    #[rpc(idempotent)]
    fn vote(&mut self, poll: u64, voter: String, answer: String) -> Result<(), PollError>;

    /// Ends a poll, and returns the answer with the most votes.
    fn decide(&mut self, poll: u64) -> Result<String, PollError>;

    /// A poll with its votes.
    fn show(&self, poll: u64) -> Option<Poll>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Poll {
    question: String,
    /// The answers, by voter.
    votes: BTreeMap<String, String>,
    winner: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
pub(crate) enum PollError {
    /// There is no such poll, or it has ended.
    #[rpc(code = "not_found", not_executed)]
    NotOpen,
    /// Nobody has voted yet.
    #[rpc(code = "failed_precondition", not_executed)]
    NoVotes,
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct State<const HAS_MISTAKE: bool> {
    asked: u64,
    polls: BTreeMap<u64, Poll>,
}

impl<const HAS_MISTAKE: bool> State<HAS_MISTAKE> {
    fn open_poll(&mut self, number: u64) -> Option<&mut Poll> {
        self.polls.get_mut(&number).filter(|poll| poll.winner.is_none())
    }
}

impl<const HAS_MISTAKE: bool> Polls for State<HAS_MISTAKE> {
    fn ask(&mut self, question: String) -> u64 {
        self.asked += 1;
        self.polls.insert(self.asked, Poll { question, votes: BTreeMap::new(), winner: None });
        self.asked
    }

    fn vote(&mut self, poll: u64, voter: String, answer: String) -> Result<(), PollError> {
        let poll = self.open_poll(poll).ok_or(PollError::NotOpen)?;
        poll.votes.insert(voter, answer.trim().to_lowercase());
        Ok(())
    }

    fn decide(&mut self, poll: u64) -> Result<String, PollError> {
        let poll = self.open_poll(poll).ok_or(PollError::NotOpen)?;
        let mut tally: HashMap<&str, usize> = HashMap::new();
        for answer in poll.votes.values() {
            *tally.entry(answer.as_str()).or_default() += 1;
        }
        let best = if HAS_MISTAKE {
            tally.into_iter().max_by_key(|&(_, count)| count)
        } else {
            tally.into_iter().max_by_key(|&(answer, count)| (count, Reverse(answer)))
        };
        let winner = best.map(|(answer, _)| answer.to_owned()).ok_or(PollError::NoVotes)?;
        poll.winner = Some(winner.clone());
        Ok(winner)
    }

    fn show(&self, poll: u64) -> Option<Poll> {
        self.polls.get(&poll).cloned()
    }
}
