//! How the calls of one run are chosen.

use fastrand::Rng;
use traitwire_schema::MethodDescriptor;

use super::summary::CheckSummary;

/// The numbers of new calls in a broad run. Most are short, because small states are quick to check and easy to read.
const BROAD_CALLS: [usize; 5] = [8, 12, 16, 24, 60];

/// The shares of edges among its values, in percent.
const EDGE_PERCENTS: [u8; 4] = [3, 10, 20, 40];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Strategy {
    /// Any arguments, to find what a method cannot cope with.
    Broad,
    /// Plausible arguments, to get one step further in a workflow.
    Onward,
    /// The same, after a known way in which one argument is changed. So an odd value reaches the later steps.
    Varied,
    /// The same, after a known way that has got unusual arguments which their methods have accepted before.
    Unusual,
    /// The last call of a known way, again and again with other arguments. It is known to get past the first checks.
    Probing,
    /// Plausible arguments after two known ways. So the state has two of a kind, or one thing in each of two stages.
    Joined,
}

pub(super) struct Plan {
    pub(super) strategy: Strategy,
    pub(super) calls: usize,
    pub(super) edge_percent: u8,
    /// How many of a hundred calls have plausible arguments.
    pub(super) plausible_percent: u8,
    /// How many of a hundred calls repeat one that has succeeded, with one argument changed.
    pub(super) varied_percent: u8,
}

impl Plan {
    pub(super) fn draw(random: &mut Rng) -> Self {
        let strategy = match random.u8(..100) {
            0..5 => Strategy::Broad,
            5..25 => Strategy::Onward,
            25..45 => Strategy::Varied,
            45..65 => Strategy::Unusual,
            65..85 => Strategy::Probing,
            _ => Strategy::Joined,
        };
        if strategy != Strategy::Broad {
            return Self::short(strategy);
        }
        let calls = BROAD_CALLS[random.usize(..BROAD_CALLS.len())];
        let edge_percent = EDGE_PERCENTS[random.usize(..EDGE_PERCENTS.len())];
        Self { strategy, calls, edge_percent, plausible_percent: 10, varied_percent: 10 }
    }

    /// A run that soon ends, because a call that cancels something leaves little to go on from.
    pub(super) fn short(strategy: Strategy) -> Self {
        let calls = match strategy {
            Strategy::Varied | Strategy::Unusual => 2,
            Strategy::Probing => 5,
            Strategy::Broad | Strategy::Onward | Strategy::Joined => 8,
        };
        Self { strategy, calls, edge_percent: 60, plausible_percent: 95, varied_percent: 15 }
    }

    /// The methods of the run, each with its weight.
    pub(super) fn weigh(
        &self,
        methods: &[&'static MethodDescriptor],
        summary: &CheckSummary,
        random: &mut Rng,
    ) -> Vec<(&'static MethodDescriptor, f64)> {
        let sure = random.usize(..methods.len());
        let mut weighted = Vec::new();
        for (position, method) in methods.iter().copied().enumerate() {
            let weight = if self.strategy == Strategy::Broad {
                // Some are left out: a queue never gets long while each run takes as often as it adds.
                let weights = if method.is_read_only() { [0, 1, 1, 2] } else { [0, 2, 2, 5] };
                f64::from(weights[random.usize(..weights.len())] + u8::from(position == sure))
            } else {
                onward_weight(method.is_read_only(), summary.successes(method.name))
            };
            weighted.push((method, weight));
        }
        weighted
    }
}

/// Commands that have seldom succeeded are the ones that lead further.
fn onward_weight(is_query: bool, successes: u64) -> f64 {
    match (is_query, successes) {
        (true, _) => 0.5,
        (false, 0) => 4.0,
        (false, 1..20) => 2.0,
        (false, _) => 1.0,
    }
}

/// One of the items, each as likely as its weight. `None` if none has any.
pub(super) fn choose_weighted<T>(random: &mut Rng, items: impl IntoIterator<Item = (T, f64)>) -> Option<T> {
    let mut chosen = None;
    let mut total = 0.0;
    for (item, weight) in items {
        total += weight;
        if random.f64() * total < weight {
            chosen = Some(item);
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_chosen_by_their_weights() {
        let mut random = Rng::with_seed(1);
        let mut counts = [0; 3];
        for _ in 0..4_000 {
            counts[choose_weighted(&mut random, [(0, 3.0), (1, 0.0), (2, 1.0)]).unwrap()] += 1;
        }
        assert!((2_900..3_100).contains(&counts[0]) && counts[1] == 0, "{counts:?}");
        assert_eq!(choose_weighted(&mut random, [((), 0.0)]), None);
    }
}
