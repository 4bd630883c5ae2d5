//! Waits until a change of the members is complete, and shows its progress.

use std::io::{self, IsTerminal};
use std::time::Duration;

use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use tokio::time::{Instant, sleep};

use super::calls::{Calls, failure};
use crate::cli::failure::Failure;
use crate::cli::output::note;
use crate::program_name::program_name;
use crate::services::member::{MemberInfo, MemberList, MemberRole};
use crate::services::raft::NodeId;
use crate::services::rsm::{LoadStep, SnapshotLoad};

/// How often to list the members.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often to print a line if standard error is not a terminal.
const PRINT_EVERY: Duration = Duration::from_secs(2);

/// The state that completes a change.
#[derive(Clone, Copy)]
pub(super) enum Awaited {
    /// The node is a member.
    Member,
    /// The node votes.
    Voter,
    /// The node votes, and the named one has left.
    Replaced(NodeId),
}

/// The wait for a change of a node.
pub(super) struct Wait {
    id: NodeId,
    awaited: Awaited,
    time: Duration,
    progress: CatchUpDisplay,
}

impl Wait {
    pub(super) fn new(id: NodeId, awaited: Awaited, time: Duration) -> Self {
        Self { id, awaited, time, progress: CatchUpDisplay::default() }
    }

    /// Waits until the change is complete, and returns the member. Shows the progress on standard error. Fails if the
    /// node is removed meanwhile, or if the time is up; the change itself continues then.
    pub(super) async fn run(mut self, calls: &mut Calls) -> Result<MemberInfo, Failure> {
        let began = Instant::now();
        let mut was_listed = false;
        loop {
            let list = calls.list().await;
            if let Ok(list) = &list {
                let member = list.members.iter().find(|member| member.id == self.id);
                match member {
                    Some(member) if self.is_complete(list, member) => {
                        self.progress.finish();
                        return Ok(member.clone());
                    }
                    Some(member) => self.progress.show(Step::new(list, member, transfer(calls, list, member).await)),
                    // Only the leader's own list counts here, since that of another node may be behind.
                    None if was_listed && list.leader == Some(list.node) => {
                        self.progress.finish();
                        let message = format!("node {} was removed before the change was complete", self.id);
                        return Err(Failure::new(message).with("code", "removed"));
                    }
                    None => {}
                }
                was_listed |= member.is_some();
            }
            if began.elapsed() >= self.time {
                self.progress.finish();
                return Err(match list {
                    Err(error) => failure(error),
                    Ok(_) => Failure::new(format!(
                        "the change of node {} is not complete after {:?}, and continues: see `{} member list`, \
                         or remove the node to cancel the change",
                        self.id,
                        self.time,
                        program_name()
                    ))
                    .with("code", "incomplete"),
                });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_complete(&self, list: &MemberList, member: &MemberInfo) -> bool {
        // In a joint configuration, the change of the voters is still under way.
        let votes = matches!(member.role, MemberRole::Leader | MemberRole::Voter) && !list.joint;
        match self.awaited {
            // `member` comes from the list, which is all that this waits for.
            Awaited::Member => true,
            Awaited::Voter => votes,
            Awaited::Replaced(old) => votes && list.members.iter().all(|member| member.id != old),
        }
    }
}

/// The snapshot that a member is receiving or loading, and the size of the leader's state if that is known.
async fn transfer(calls: &Calls, list: &MemberList, member: &MemberInfo) -> Option<(SnapshotLoad, Option<u64>)> {
    if member.reachable == Some(false) {
        return None;
    }
    let load = calls.overview(member.id).await?.snapshot?;
    let leader = calls.overview(list.leader?).await;
    Some((load, leader.map(|leader| leader.space.state_bytes)))
}

/// What a change is doing.
#[derive(Debug, PartialEq)]
struct Step {
    text: String,
    /// How many bytes of about how many are done. `None` unless a snapshot is on its way.
    bytes: Option<(u64, u64)>,
}

impl Step {
    fn new(list: &MemberList, member: &MemberInfo, transfer: Option<(SnapshotLoad, Option<u64>)>) -> Self {
        let id = member.id;
        if let Some((load, state_bytes)) = transfer {
            return Self::for_snapshot(id, load, state_bytes);
        }
        let behind = member.behind.unwrap_or(0);
        let text = if list.joint {
            "the voters are changing".to_owned()
        } else if member.reachable == Some(false) {
            format!("node {id} does not answer the leader")
        } else {
            format!("node {id} is catching up: {behind} {} behind", if behind == 1 { "entry" } else { "entries" })
        };
        Self { text, bytes: None }
    }

    fn for_snapshot(id: NodeId, load: SnapshotLoad, state_bytes: Option<u64>) -> Self {
        let verb = if load.step == LoadStep::Receiving { "receiving" } else { "loading" };
        // A snapshot also has replies and keys, which the size of the state leaves out.
        let total = state_bytes.unwrap_or(0).max(load.bytes);
        let text = format!("node {id} is {verb} a snapshot: {} of about {}", HumanBytes(load.bytes), HumanBytes(total));
        Self { text, bytes: Some((load.bytes, total)) }
    }
}

/// Shows how a node catches up: in one line on a terminal, and in a line for each step elsewhere.
#[derive(Default)]
struct CatchUpDisplay {
    bar: Option<ProgressBar>,
    /// The last line, and when it was printed.
    printed: Option<(Instant, String)>,
}

impl CatchUpDisplay {
    fn show(&mut self, step: Step) {
        if io::stderr().is_terminal() {
            self.update_bar(step);
        } else {
            self.print_if_due(step.text);
        }
    }

    fn update_bar(&mut self, Step { text, bytes }: Step) {
        let bar = self.bar.get_or_insert_with(ProgressBar::no_length);
        let mut template = "{spinner} [{elapsed}] {msg}";
        if let Some((done, total)) = bytes {
            template = "{spinner} [{elapsed}] {bar:30} {msg}";
            bar.set_length(total);
            bar.set_position(done);
        }
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        bar.set_message(text);
        bar.tick();
    }

    /// Prints the first line at once, and later ones if they differ and [`PRINT_EVERY`] has passed.
    fn print_if_due(&mut self, text: String) {
        let is_due = self.printed.as_ref().is_none_or(|(at, last)| at.elapsed() >= PRINT_EVERY && *last != text);
        if is_due {
            note(&text);
            self.printed = Some((Instant::now(), text));
        }
    }

    fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_shown_in_bytes_and_never_exceeds_its_total() {
        let load = SnapshotLoad::new(9, LoadStep::Receiving, 2 << 20);
        let step = Step::for_snapshot(4, load, Some(8 << 20));
        assert_eq!(step.text, "node 4 is receiving a snapshot: 2.00 MiB of about 8.00 MiB");
        assert_eq!(Step::for_snapshot(4, load, Some(1)).bytes, Some((2 << 20, 2 << 20)));
    }
}
