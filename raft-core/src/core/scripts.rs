//! Stories of small clusters: commands, and the complete trace of what the nodes do about them.
//!
//! A story is a file in `scripts/`. Its first line says what it shows. Then come the commands, `---`, and the trace,
//! which repeats each line of commands before its effects. After `short: `, the trace contains only leaders, commits,
//! truncations and what clients learn. To write a new story, leave out the trace, let `UPDATE_EXPECT=1 cargo test` add
//! it, and read it.
//!
//! | command | does |
//! | --- | --- |
//! | `cluster nodes=3` | comes first; see [`Cluster::new`] for the settings |
//! | `timeout n1` | time passes until the next deadline of this node alone |
//! | `deliver n1 n2`, `deliver all` | messages in flight arrive; with `all`, also those that are sent meanwhile |
//! | `settle` | as `short: deliver all` |
//! | `elect n1` | `timeout n1` and `settle`, in short |
//! | `run 200ms` | time passes, all deadlines are met, and all messages arrive, in short |
//! | `wait 200ms` | time passes, and all deadlines are late |
//! | `drop n1 n2`, `fail n1 n2` | messages in flight are lost; with `fail`, their senders notice |
//! | `copy n1 n2`, `replay n1 n2` | copies the messages in flight; delivers the copies, ahead of the rest |
//! | `cut n1`, `cut n1 n2`, `heal` | messages over these links are lost until they are healed |
//! | `autosync off`, `sync n1` | disks wait for `sync` before they write; `sync n1 1` writes one step only |
//! | `crash n1`, `restart n1` | what is not written is lost |
//! | `lose n1 from=2` | the disk of a crashed node loses entries that it had written |
//! | `log n1 a@1 b@2` | the node restarts with these entries on its disk |
//! | `full n1`, `free n1` | the disk becomes full; has space again |
//! | `propose n1 a b`, `read n1` | clients propose commands, or read |
//! | `snapshot n1 at=2` | a snapshot of the state after entry 2 is saved |
//! | `transfer n1`, `transfer n1 to=n2` | asks the leader to hand over |
//! | `found n1 voters=3` | nodes 1 to 3 of those that are `new` become a cluster |
//! | `add n1 n4`, `add n1 n4 learn`, `add n1 n4 replace=n2` | asks the leader n1 to add n4, with this goal |
//! | `promote n1 n4`, `remove n1 n4`, `rejoin n1 n4`, `move n1 n4` | asks it for another change of the membership |
//! | `wipe n4` | the node restarts with an empty folder, and therefore with another incarnation |
//! | `status` | the nodes' logs as `[committed | not committed]`, after the last compacted entry |
#![allow(clippy::unwrap_used, clippy::panic)]

mod cluster;
mod commands;
pub(super) mod disk;
mod identity;
mod members;
mod words;

use std::path::{Path, PathBuf};

use cluster::Cluster;
use expect_test::expect_file;

const END_OF_COMMANDS: &str = "---\n";

/// Runs a story, and returns what its file should contain.
fn run(text: &str) -> String {
    let commands = text.split(END_OF_COMMANDS).next().unwrap();
    let mut lines = commands.lines();
    assert!(lines.next().is_some_and(|line| line.starts_with("# ")), "the first line says what the story shows");
    let mut cluster: Option<Cluster> = None;
    for line in lines.filter(|line| !line.is_empty()) {
        match (&mut cluster, line.strip_prefix("cluster ")) {
            (None, Some(settings)) => cluster = Some(Cluster::new(settings)),
            (Some(cluster), None) => {
                cluster.note(format!("> {line}"));
                if let Some(line) = line.strip_prefix("short: ") {
                    cluster.in_short(|cluster| cluster.commands(line));
                } else if !line.starts_with('#') {
                    cluster.commands(line);
                }
            }
            (None, None) | (Some(_), Some(_)) => {
                panic!("a story begins with one `cluster`, and not with {line}")
            }
        }
    }
    format!("{commands}{END_OF_COMMANDS}{}", cluster.unwrap().trace())
}

/// The folder of the stories.
fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/core/scripts")
}

/// Whether a story has the trace in its file.
#[cfg(feature = "bugs")]
pub(super) fn holds(name: &str) -> bool {
    let text = std::fs::read_to_string(folder().join(name).with_extension("txt")).unwrap();
    std::panic::catch_unwind(|| run(&text)).is_ok_and(|trace| trace == text)
}

#[test]
fn every_story_has_its_trace() {
    let mut stories: Vec<_> = std::fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path()).collect();
    stories.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    stories.sort();
    assert!(stories.len() >= 20, "the stories are not found: {stories:?}");
    for story in stories {
        let text = std::fs::read_to_string(&story).unwrap();
        expect_file![story].assert_eq(&run(&text));
    }
}
