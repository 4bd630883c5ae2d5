//! The ids of the commands that a local server has run lately, so that it runs no second copy of one. Pure.
//!
//! The memory is bounded, and a copy can be delayed for any time. So an id that is not found proves nothing by itself.
//! Each copy therefore names a revision up to which its command has not run, and runs only if the server remembers all
//! ids since then. No clock takes part in that decision.

use std::collections::HashSet;
use std::time::Duration;

use traitwire_raft_client::client::command_id::{CommandId, CopyRefusal};

/// How many of the latest ids a server remembers at least. It holds up to twice as many, in two sets of 4.5 MB each.
pub(super) const COMMAND_IDS_KEPT: usize = 200_000;

/// A point in the life of a server.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Moment {
    /// The revision of the last command that has run.
    pub(super) revision: u64,
    /// The time since the server began.
    pub(super) time: Duration,
}

/// Ids in two generations. When the newer one is full, the older one is forgotten as a whole, so no id needs a date.
///
/// Invariant: each id that was admitted since `forgotten_until` is in one of the generations.
pub(super) struct SeenCommands {
    /// The number of ids in a full generation.
    kept: usize,
    newer: HashSet<u128>,
    older: HashSet<u128>,
    /// When the newer generation began. `None` for the first one, before which there is nothing to forget.
    newer_began: Option<Moment>,
    /// When the older generation began. `None` while no id has been forgotten.
    forgotten_until: Option<Moment>,
}

impl SeenCommands {
    /// Remembers at least the latest `kept` ids. It takes no memory until the first one arrives.
    pub(super) fn new(kept: usize) -> Self {
        Self { kept, newer: HashSet::new(), older: HashSet::new(), newer_began: None, forgotten_until: None }
    }

    /// Decides whether a copy may run as the next revision, and if so remembers its id.
    pub(super) fn admit(&mut self, id: CommandId, now: Moment) -> Result<(), CopyRefusal> {
        if self.newer.contains(&id.number) || self.older.contains(&id.number) {
            return Err(CopyRefusal::Repeated);
        }
        let horizon = self.forgotten_until.unwrap_or_default();
        // A revision that this server has not reached comes from an earlier process, and says nothing about this one.
        let is_covered = (horizon.revision..=now.revision).contains(&id.after);
        if !is_covered {
            let remembered = now.time.saturating_sub(horizon.time);
            return Err(CopyRefusal::Uncertain { revision: now.revision, remembered });
        }
        if self.newer.len() >= self.kept {
            self.begin_generation(now);
        }
        if self.newer.is_empty() {
            // A set that grew in steps would hold up all calls each time that it moved its ids.
            self.newer.reserve(self.kept);
        }
        self.newer.insert(id.number);
        Ok(())
    }

    /// Forgets the older generation, and uses its memory for a new one.
    fn begin_generation(&mut self, now: Moment) {
        std::mem::swap(&mut self.newer, &mut self.older);
        self.newer.clear();
        self.forgotten_until = self.newer_began.replace(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server whose clock advances by a second with each copy that arrives.
    struct Server {
        seen: SeenCommands,
        now: Moment,
    }

    impl Server {
        fn new(kept: usize) -> Self {
            Self { seen: SeenCommands::new(kept), now: Moment { revision: 100, time: Duration::ZERO } }
        }

        fn receive(&mut self, id: CommandId) -> Result<(), CopyRefusal> {
            self.now.time += Duration::from_secs(1);
            self.seen.admit(id, self.now)?;
            self.now.revision += 1;
            Ok(())
        }
    }

    #[test]
    fn a_copy_runs_only_if_the_server_would_remember_an_earlier_one() {
        let uncertain =
            |revision, seconds| Err(CopyRefusal::Uncertain { revision, remembered: Duration::from_secs(seconds) });
        let mut server = Server::new(2);
        for (number, after, expected) in [
            (1, 0, Ok(())),
            (1, 0, Err(CopyRefusal::Repeated)),
            (2, 0, Ok(())),
            // The second generation begins after revision 102, at 4 s.
            (3, 0, Ok(())),
            (4, 0, Ok(())),
            (1, 0, Err(CopyRefusal::Repeated)),
            // The third begins, and ids 1 and 2 are forgotten.
            (5, 0, Ok(())),
            (1, 0, uncertain(105, 4)),
            (3, 0, Err(CopyRefusal::Repeated)),
            (6, 101, uncertain(105, 6)),
            (6, 106, uncertain(105, 7)),
            (6, 102, Ok(())),
        ] {
            assert_eq!(server.receive(CommandId { number, after }), expected, "{number} after {after}");
        }
    }

    /// What a test knows about one command.
    struct Command {
        began: Moment,
        has_run: bool,
    }

    /// Any copy that was ever sent may arrive at any time, and any number of times.
    #[test]
    fn no_command_runs_twice_and_none_is_refused_within_the_bound() {
        for seed in 0..300 {
            let mut random = fastrand::Rng::with_seed(seed);
            let kept = random.usize(1..8);
            let mut server = Server::new(kept);
            let mut commands = Vec::new();
            let mut copies = Vec::new();
            for _ in 0..300 {
                if copies.is_empty() || random.u8(..3) == 0 {
                    let after = if random.bool() { server.now.revision } else { 0 };
                    copies.push(CommandId { number: commands.len() as u128, after });
                    commands.push(Command { began: server.now, has_run: false });
                }
                let first = if random.bool() { 0 } else { copies.len().saturating_sub(3) };
                let copy = copies[random.usize(first..copies.len())];
                let command = &mut commands[copy.number as usize];
                match server.receive(copy) {
                    Ok(()) => {
                        assert!(!command.has_run, "seed {seed}: {copy:?} has run twice");
                        command.has_run = true;
                    }
                    Err(CopyRefusal::Repeated) => assert!(command.has_run, "seed {seed}: {copy:?} has not run"),
                    // A client sends a copy with the new revision only if the server remembers all of its call.
                    Err(CopyRefusal::Uncertain { revision, remembered }) => {
                        if server.now.time - command.began.time < remembered {
                            assert!(!command.has_run, "seed {seed}: {copy:?} was forgotten too soon");
                            copies.push(CommandId { after: revision, ..copy });
                        } else {
                            let others = revision - command.began.revision;
                            assert!(others >= kept as u64, "seed {seed}: {copy:?} is refused after {others} others");
                        }
                    }
                }
                assert!(server.seen.newer.len() + server.seen.older.len() <= 2 * kept, "seed {seed}");
            }
        }
    }
}
