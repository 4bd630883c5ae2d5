//! Recorded history: calls that a version of a service has run, kept in files and run again by every later version.
//!
//! A file is named after its versions, such as `seats-2.jsonl`. Each line is a [`Line`]: a header, the commands with
//! the digests of their replies and of the state after them, and the snapshot at the end.
//!
//! Format 2 names the parts of the snapshot, and adds the timers that were pending in it, as commands with a time.

mod running;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use futures_util::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};
use traitwire::RpcClient;

use self::running::{Running, record};
use super::machine::MachineAccess;
use super::{Machine, Replicated};
use crate::rsm::machine::digest::{DIGEST_FORMAT, Sums, difference};
use crate::rsm::machine::parts::{Described, Layout, Tree};
use crate::rsm::machine::supported::SupportedVersions;
use crate::rsm::machine::version::Versions;
use crate::rsm::{DynMachine, MACHINERY, MachineType, Parts};
use crate::services::raft::SnapshotBytes;
use crate::services::replicated::call::first_member;
use crate::storage::format;

const FORMAT: u32 = 2;

/// With this variable, a history that is missing is recorded.
const RECORD: &str = "TRAITWIRE_TEST_RECORD";

const ADVICE: &str = "raise `version` in `#[service]`, and keep the old rule while `cx.version()` is lower";
/// The same if the code is that which has just been recorded.
const ADVICE_FOR_SAME_CODE: &str =
    "the method is not deterministic; use `cx.time()` and `cx.random()`, and do not rely on the order of a hash map";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Header {
        digests: u32,
        versions: Versions,
        /// The state that the upgrade to these versions makes of the snapshot in each earlier file.
        upgraded: BTreeMap<String, Sums>,
    },
    Command {
        call: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        caller: Option<String>,
        /// The time of a timer that runs after the last call.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        later_ms: Option<u64>,
        reply: String,
        reply_digest: Sums,
        state_digest: Sums,
    },
    Snapshot {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        parts: Option<Layout>,
        bytes: SnapshotBytes,
        digest: Sums,
    },
}

/// Checks that today's code runs the recorded history of every version as that version did, and reads its snapshot.
///
/// `calls` uses the service through a client, beginning with the state that `first` returns. Let it reach each rule of
/// each command. If `folder` has no history of these commands at the current version, the test fails and says how to
/// record one: with `TRAITWIRE_TEST_RECORD=1`. Commit the files, and never change them. Those of versions below
/// `oldest` are passed over. Each command happens one second after the one before, and so does each timer
/// that is due by then. After the last call, time passes until the pending timers have run.
///
/// ```no_run
/// # #[traitwire::service(prefix = "counter", replicated)]
/// # trait Counter {
/// #     fn add(&mut self, by: i64) -> i64;
/// # }
/// # impl Counter for i64 {
/// #     fn add(&mut self, by: i64) -> i64 {
/// #         *self += by;
/// #         *self
/// #     }
/// # }
/// # fn main() {
/// traitwire_raft::replicated::assert_history_holds::<CounterCalls<i64>>("history", i64::default, async |client| {
///     CounterStub::new(client).add(2).await.unwrap();
/// });
/// # }
/// ```
///
/// # Panics
/// If a recorded command gets another reply or stores something else, if a recorded snapshot cannot be read or
/// upgraded, or if a history is missing. Also within a tokio runtime, since it starts its own.
#[track_caller]
pub fn assert_history_holds<R: Replicated>(
    folder: impl AsRef<Path>,
    first: impl Fn() -> R::State,
    calls: impl AsyncFnOnce(RpcClient),
) {
    let records = std::env::var_os(RECORD).is_some_and(|value| value == "1");
    let first = || -> Box<dyn DynMachine> { Box::new(Machine::<R>::new(first())) };
    let tested = Tested {
        first: &first,
        access: MachineAccess::for_services::<R>(),
        program: MachineType::for_machine::<Machine<R>>().supported_versions(),
    };
    if let Err(message) = check(folder.as_ref(), &tested, Box::new(|client| Box::pin(calls(client))), records) {
        panic!("{message}");
    }
}

/// The services under test, without their type.
struct Tested<'a> {
    first: &'a dyn Fn() -> Box<dyn DynMachine>,
    access: MachineAccess,
    program: SupportedVersions,
}

/// What a test does with a client of the services.
type Calls<'a> = Box<dyn FnOnce(RpcClient) -> LocalBoxFuture<'a, ()> + 'a>;

fn check(folder: &Path, tested: &Tested<'_>, calls: Calls<'_>, records: bool) -> Result<(), String> {
    let program = &tested.program;
    let mut newest = BTreeMap::from(program.newest());
    newest.remove(MACHINERY);
    let newest = Versions::from(newest);
    let mut files = read_folder(folder)?;
    files.retain(|file| program.can_run(&file.versions).is_ok() || !is_below(program, &file.versions, &newest));
    let mut upgraded = BTreeMap::new();
    for file in &files {
        let failed = |message| format!("{}: {message}", folder.join(&file.name).display());
        program.can_run(&file.versions).map_err(failed)?;
        let saved = replay(file, tested.first, ADVICE).map_err(failed)?;
        let state = upgrade(saved, program, file, &files).map_err(failed)?;
        upgraded.extend(state.map(|state| (file.name.clone(), state)));
    }
    let mut lines = vec![Line::Header { digests: DIGEST_FORMAT, versions: newest.clone(), upgraded }];
    lines.extend(record(tested, newest.clone(), calls)?);
    // A file of format 1 lacks the later timers. It stays valid, and recording adds a file that has them.
    let calls = lines.iter().position(|line| matches!(line, Line::Command { later_ms: Some(_), .. }));
    let covers = |file: &File, lines| file.versions == newest && commands(&file.lines).eq(commands(lines));
    if files.iter().any(|it| covers(it, &lines[..]) || calls.is_some_and(|end| !records && covers(it, &lines[..end]))) {
        return Ok(());
    }
    let path = free_path(folder, program, &newest);
    let file = File { name: String::new(), versions: newest, is_judged: true, upgraded: BTreeMap::new(), lines };
    replay(&file, tested.first, ADVICE_FOR_SAME_CODE)?;
    if !records {
        return Err(format!(
            "these commands have no history yet: run the test with {RECORD}=1, and commit {}",
            path.display()
        ));
    }
    let text: Result<String, _> =
        file.lines.iter().map(|line| serde_json::to_string(line).map(|line| line + "\n")).collect();
    let text = format!("{{\"format\":{FORMAT}}}\n{}", text.map_err(|error| error.to_string())?);
    let written = std::fs::create_dir_all(folder).and_then(|()| std::fs::write(&path, text));
    written.map_err(|error| format!("{}: {error}", path.display()))
}

fn is_below(program: &SupportedVersions, versions: &Versions, newest: &Versions) -> bool {
    program.services().all(|service| versions.get(service) <= newest.get(service))
}

fn commands(lines: &[Line]) -> impl Iterator<Item = &String> {
    lines.iter().filter_map(|line| if let Line::Command { call, .. } = line { Some(call) } else { None })
}

fn free_path(folder: &Path, program: &SupportedVersions, versions: &Versions) -> PathBuf {
    let names: Vec<_> = program.services().map(|service| format!("{service}-{}", versions.get(service))).collect();
    let path = |count| folder.join(format!("{}{count}.jsonl", names.join("-")));
    let mut paths = std::iter::once(String::new()).chain((2_u64..).map(|count| format!(".{count}"))).map(path);
    paths.find(|path| !path.exists()).expect("a directory has fewer files than there are numbers")
}

/// A recorded history.
struct File {
    name: String,
    versions: Versions,
    /// Whether its digests have today's format. Otherwise its commands only have to run.
    is_judged: bool,
    upgraded: BTreeMap<String, Sums>,
    lines: Vec<Line>,
}

fn read_folder(folder: &Path) -> Result<Vec<File>, String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.retain(|name| name.ends_with(".jsonl"));
    names.sort();
    let read =
        |name: String| read_file(folder, &name).map_err(|error| format!("{} {error}", folder.join(name).display()));
    names.into_iter().map(read).collect()
}

fn read_file(folder: &Path, name: &str) -> Result<File, String> {
    let text = std::fs::read_to_string(folder.join(name)).map_err(|error| format!("cannot be read: {error}"))?;
    let mut lines = text.trim_start_matches('\u{feff}').lines().filter(|line| !line.trim().is_empty());
    format::check(lines.next().unwrap_or_default().as_bytes(), FORMAT).map_err(|error| error.to_string())?;
    let lines: Result<Vec<Line>, _> = lines.map(|line| format::read(line.as_bytes(), FORMAT)).collect();
    let lines = lines.map_err(|error| error.to_string())?;
    let [Line::Header { digests, versions, upgraded }, .., Line::Snapshot { .. }] = &lines[..] else {
        return Err("is not a whole history: take it from version control again".to_owned());
    };
    let (name, is_judged) = (name.to_owned(), *digests == DIGEST_FORMAT);
    Ok(File { name, versions: versions.clone(), is_judged, upgraded: upgraded.clone(), lines })
}

/// Runs the commands of a file. Returns the state of its snapshot.
fn replay(file: &File, first: &dyn Fn() -> Box<dyn DynMachine>, advice: &str) -> Result<Running, String> {
    let mut running = Running::new(first(), file.versions.clone());
    running.places = restore(file, first).ok().map(|(_, places)| places);
    let differs = |own: &Sums, recorded| difference(own, recorded).filter(|_| file.is_judged).map(str::to_owned);
    for line in &file.lines {
        match line {
            Line::Header { .. } => {}
            Line::Command { call, caller, later_ms, reply, reply_digest, state_digest } => {
                running.later_ms = *later_ms;
                let unread = |error| format!("{call} can no longer be run, but logs hold such calls: {error}");
                let (now, digest) = running.run(call, caller.as_deref()).map_err(unread)?;
                if let Some(field) = differs(&digest, reply_digest) {
                    if now == *reply {
                        return Err(format!("{call} now has another effect in `{field}`: {advice}"));
                    }
                    return Err(format!("{call} was answered with {reply}, and now with {now}: {advice}"));
                }
                if let Some(field) = differs(&running.digest(), state_digest) {
                    return Err(format!("{call} now stores something else in `{field}`: {advice}"));
                }
            }
            Line::Snapshot { digest, .. } => {
                (running.machine, running.later_ms) = (restore(file, first)?.0, None);
                if let Some(field) = differs(&running.digest(), digest) {
                    return Err(format!("`{field}` does not come back from its snapshot as it was"));
                }
            }
        }
    }
    Ok(running)
}

/// The state in the snapshot of a file, and the places of its parts.
fn restore(file: &File, first: &dyn Fn() -> Box<dyn DynMachine>) -> Result<(Box<dyn DynMachine>, Tree<usize>), String> {
    let Some(Line::Snapshot { parts, bytes, .. }) = file.lines.last() else { unreachable!("a file ends with one") };
    let called = commands(&file.lines).filter_map(|call| Some(first_member(call)?.0.to_owned())).collect();
    let (mut machine, described) = (first(), Described { layout: parts.as_ref(), commands: Some(&called) });
    let places = Parts::new(&*machine).restore(&mut *machine, described, &mut &bytes.0[..]).map_err(|error| {
        format!("its snapshot can no longer be read ({error}): keep old fields, and give new ones a default")
    })?;
    Ok((machine, places))
}

/// Upgrades the state of a file step by step, and compares it with what later files have recorded of that. Returns its
/// digest in the end, unless it needs no upgrade.
fn upgrade(
    mut running: Running,
    program: &SupportedVersions,
    file: &File,
    files: &[File],
) -> Result<Option<Sums>, String> {
    let mut upgraded = None;
    while let Some((service, to)) = program.next(&running.versions, |service, _| service != MACHINERY) {
        running.versions.set(service, to);
        running.index += 1;
        let cx = running.context();
        running.machine.upgrade_service(&cx, service, to);
        running.snapshot()?;
        let digest = running.digest();
        let later = files.iter().filter(|later| later.is_judged && later.versions == running.versions);
        if let Some(field) = later.filter_map(|it| it.upgraded.get(&file.name)).find_map(|it| difference(&digest, it)) {
            return Err(format!("the upgrade of `{service}` to version {to} now stores something else in `{field}`"));
        }
        upgraded = Some(digest);
    }
    Ok(upgraded)
}
