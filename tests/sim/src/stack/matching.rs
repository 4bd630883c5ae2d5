//! Gives each command in the log a call of its own, if that is possible at all.

use std::collections::{HashMap, HashSet, VecDeque};

/// Commands and calls are known by numbers.
#[derive(Default)]
pub(super) struct Matching {
    /// The calls that could explain each command, the best first.
    candidates: Vec<Vec<usize>>,
    command_of_call: HashMap<usize, usize>,
}

impl Matching {
    /// Adds the next command, and returns whether all commands so far still have a call.
    ///
    /// It takes its best call that is free. If none is, earlier commands move to other calls to make room (an
    /// augmenting path). A call that has a command keeps having one.
    pub(super) fn add(&mut self, candidates: Vec<usize>) -> bool {
        let new = self.candidates.len();
        self.candidates.push(candidates);
        // Each command to visit comes with the moves that take its present call away from it.
        let mut queue = VecDeque::from([(new, Vec::new())]);
        let mut seen_calls = HashSet::new();
        while let Some((command, moves)) = queue.pop_front() {
            for &call in self.candidates[command].iter().filter(|call| seen_calls.insert(**call)) {
                let moves = [&moves[..], &[(call, command)]].concat();
                let Some(&holder) = self.command_of_call.get(&call) else {
                    self.command_of_call.extend(moves);
                    return true;
                };
                queue.push_back((holder, moves));
            }
        }
        false
    }

    /// The number of the command that has this call.
    pub(super) fn command_of(&self, call: usize) -> Option<usize> {
        self.command_of_call.get(&call).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_commands_make_room_only_if_they_have_other_calls() {
        let mut matching = Matching::default();
        assert!(matching.add(vec![0, 1]) && matching.add(vec![1, 2]) && matching.add(vec![0]));
        assert_eq!([0, 1, 2].map(|call| matching.command_of(call)), [Some(2), Some(0), Some(1)]);
        assert!(!matching.add(vec![0, 1, 2]));
    }
}
