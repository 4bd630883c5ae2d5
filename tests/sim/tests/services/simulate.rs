//! Simulations of replicated services find the mistakes that their authors can make.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use traitwire_raft::replicated::Replicated;
use traitwire_raft::rsm::ApplyContext;
use traitwire_sim::violation::Rule;
use traitwire_sim::{Simulation, simulate};

/// The most seeds that a mistake may need.
const SEEDS_MAX: u64 = 2_000;

/// Votes on proposals.
#[traitwire::service(prefix = "polls", replicated)]
trait Polls {
    /// Votes, and returns the number of votes so far.
    fn vote(&mut self, cx: &ApplyContext, proposal: &str) -> u64;

    /// All proposals with votes.
    fn standing(&self) -> Vec<(String, u64)>;
}

/// The state of an implementation, whose methods share what is below.
macro_rules! polls {
    ($state:ty, $vote:expr, $standing:expr) => {
        impl Polls for $state {
            fn vote(&mut self, cx: &ApplyContext, proposal: &str) -> u64 {
                let vote: fn(&mut Self, &ApplyContext, &str) -> u64 = $vote;
                vote(self, cx, proposal)
            }

            fn standing(&self) -> Vec<(String, u64)> {
                let standing: fn(&Self) -> Vec<(String, u64)> = $standing;
                standing(self)
            }
        }
    };
}

fn pairs<'a>(votes: impl IntoIterator<Item = (&'a String, &'a u64)>) -> Vec<(String, u64)> {
    votes.into_iter().map(|(proposal, votes)| (proposal.clone(), *votes)).collect()
}

fn voted(votes: &mut u64) -> u64 {
    *votes += 1;
    *votes
}

#[derive(Default, Serialize, Deserialize)]
struct Right {
    votes: HashMap<String, u64>,
}

polls!(Right, |state, _, proposal| voted(state.votes.entry(proposal.to_owned()).or_default()), |state| pairs(
    state.votes.iter().collect::<BTreeMap<_, _>>()
));

fn simulated<S: Polls + Default + Serialize + for<'de> Deserialize<'de> + Send + 'static>() -> Simulation<PollsCalls<S>>
{
    simulate::<PollsCalls<S>>(S::default, async |client, mut random| {
        let polls = PollsStub::new(client);
        if random.u8(..3) == 0 {
            drop(polls.standing().await);
        } else {
            drop(polls.vote(["tea", "coffee", "water"][random.usize(..3)]).await);
        }
    })
}

/// Returns the rule that a service breaks.
fn broken<R: Replicated>(simulation: &Simulation<R>) -> Rule {
    let failure = simulation.try_seeds(0..SEEDS_MAX).expect_err("the mistake is found");
    println!("{failure}");
    failure.violation.rule
}

#[test]
fn a_service_without_mistakes_passes() {
    let total = simulated::<Right>().seeds(0..40);
    assert!(total.answered > 1_000, "{total:?}");
}

/// A field that snapshots do not have is lost when a node gets one, or restarts.
#[test]
fn a_snapshot_that_misses_a_field_is_found() {
    #[derive(Default, Serialize, Deserialize)]
    struct Forgetful {
        votes: BTreeMap<String, u64>,
        #[serde(skip)]
        last: u64,
    }
    polls!(
        Forgetful,
        |state, _, proposal| {
            state.last += 1;
            voted(state.votes.entry(proposal.to_owned()).or_default()).max(state.last)
        },
        |state| pairs(&state.votes)
    );
    assert_eq!(broken(&simulated::<Forgetful>()), Rule::EqualReplicas);
}

#[test]
fn a_method_that_depends_on_the_node_is_found() {
    static CALLS: AtomicU64 = AtomicU64::new(0);
    #[derive(Default, Serialize, Deserialize)]
    struct Random(BTreeMap<String, u64>);
    polls!(
        Random,
        |state, _, proposal| {
            let votes = state.0.entry(proposal.to_owned()).or_default();
            *votes += CALLS.fetch_add(1, Ordering::Relaxed) % 2;
            *votes
        },
        |state| pairs(&state.0)
    );
    assert_eq!(broken(&simulated::<Random>()), Rule::EqualReplicas);
}

/// What a method needs of that kind is in its context, which is the same on all nodes.
#[test]
fn methods_may_use_the_time_and_the_random_numbers_of_the_log() {
    #[derive(Default, Serialize, Deserialize)]
    struct Lottery(BTreeMap<String, u64>);
    polls!(
        Lottery,
        |state, cx, proposal| {
            let votes = state.0.entry(proposal.to_owned()).or_default();
            *votes = cx.random() % 1_000 + cx.time().as_secs() + cx.revision();
            *votes
        },
        |state| pairs(&state.0)
    );
    simulated::<Lottery>().seeds(0..20);
}

/// A simpler implementation decides what is right.
#[test]
fn another_implementation_can_be_the_model() {
    #[derive(Default, Serialize, Deserialize)]
    struct Miscounts(BTreeMap<String, u64>);
    polls!(
        Miscounts,
        |state, _, proposal| match state.0.entry(proposal.to_owned()).or_default() {
            votes if *votes == 20 => 20,
            votes => voted(votes),
        },
        |state| pairs(&state.0)
    );
    simulated::<Miscounts>().seeds(0..10);
    assert_eq!(broken(&simulated::<Miscounts>().model::<PollsCalls<Right>>(Right::default)), Rule::EqualReplicas);
}

#[test]
fn a_method_that_panics_is_found() {
    #[derive(Default, Serialize, Deserialize)]
    struct Panics(BTreeMap<String, u64>);
    polls!(
        Panics,
        |state, _, proposal| {
            let votes = voted(state.0.entry(proposal.to_owned()).or_default());
            assert!(votes < 10, "a tenth vote");
            votes
        },
        |state| pairs(&state.0)
    );
    assert_eq!(broken(&simulated::<Panics>()), Rule::StaysUp);
}

/// JSON cannot hold this state, and its hash maps have another order on each node.
#[test]
fn a_state_with_any_keys_and_floats_passes() {
    #[derive(Default, Serialize, Deserialize)]
    struct Shares(HashMap<(String, bool), f64>, Right);
    polls!(
        Shares,
        |state, cx, proposal| {
            state.0.insert((proposal.to_owned(), true), 1.0 / 0.0);
            state.1.vote(cx, proposal)
        },
        |state| state.1.standing()
    );
    simulated::<Shares>().seeds(0..5);
}

/// The message leads to the seed again, and a simulation without calls proves nothing.
#[test]
fn a_failure_names_its_seed_and_the_command_that_repeats_it() {
    let simulation = simulate::<PollsCalls<Right>>(Right::default, async |client, _| {
        assert!(PollsStub::new(client).vote("tea").await != Ok(5), "a fifth vote");
    });
    let message = simulation.try_seeds(4..20).unwrap_err().to_string();
    assert!(message.starts_with("seed 4 breaks a rule: an assertion of the code: "), "{message}");
    assert!(message.contains("a fifth vote"), "{message}");
    let command = "TRAITWIRE_TEST_SEED=4 cargo test --package traitwire-sim \
        simulate::a_failure_names_its_seed_and_the_command_that_repeats_it -- --exact --nocapture";
    assert!(message.ends_with(command), "{message}");

    let idle = simulate::<PollsCalls<Right>>(Right::default, async |_, _| {});
    let nothing = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| idle.seeds(0..2))).unwrap_err();
    assert!(nothing.downcast_ref::<String>().unwrap().contains("nothing was tested"));
}
