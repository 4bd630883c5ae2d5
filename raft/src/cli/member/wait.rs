//! Waits until a change of the members is complete, and shows its progress.

use std::io::{self, IsTerminal};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::{Instant, sleep};

use super::calls::{Calls, failure};
use crate::cli::failure::Failure;
use crate::cli::output::note;
use crate::program_name::program_name;
use crate::services::member::{MemberInfo, MemberList, MemberRole};
use crate::services::raft::NodeId;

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
                    Some(member) => self.progress.show(self.id, list, member),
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

/// Shows how a node catches up: as a bar on a terminal, and as lines elsewhere.
#[derive(Default)]
struct CatchUpDisplay {
    bar: Option<ProgressBar>,
    /// The last line, and when it was printed.
    printed: Option<(Instant, String)>,
}

impl CatchUpDisplay {
    fn show(&mut self, id: NodeId, list: &MemberList, member: &MemberInfo) {
        let behind = member.behind.unwrap_or(0);
        let text = if list.joint {
            "the voters are changing".to_owned()
        } else if member.reachable == Some(false) {
            format!("node {id} does not answer the leader")
        } else {
            format!("node {id} is catching up: {behind} {} behind", if behind == 1 { "entry" } else { "entries" })
        };
        if io::stderr().is_terminal() {
            self.update_bar(behind, text);
        } else {
            self.print_if_due(text);
        }
    }

    fn update_bar(&mut self, behind: u64, text: String) {
        let bar = self.bar.get_or_insert_with(|| {
            let bar = ProgressBar::new(behind.max(1));
            match ProgressStyle::with_template("{spinner} [{elapsed}] {bar:30} {msg}") {
                Ok(style) => bar.with_style(style),
                Err(_) => bar,
            }
        });
        // The whole bar stands for the most entries that the node has been behind.
        let length = bar.length().unwrap_or(1).max(behind);
        bar.set_length(length);
        bar.set_position(length - behind);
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
