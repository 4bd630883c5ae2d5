//! Recorded history: calls that a version of a service has run, kept in files and run again by every later version.
//!
//! A file is named after its versions, such as `seats-2.jsonl`. Each line is a [`HistoryLine`]: a header, the
//! commands with the digests of their replies and of the state after them, and the snapshot at the end.
//!
//! Format 2 names the parts of the snapshot, and adds the timers that were pending in it, as commands with a time.
//! Format 3 says which commands are timers, so that a node's rules for those apply.
//! Format 4 names the version of `rsm` by whose rules the commands have run, and has the outcomes of tasks.

mod running;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use futures_util::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};
use traitwire::RpcClient;
use traitwire_raft_client::replicated::call::first_member;

use self::running::{HistoryRunner, record};
use super::machine::MachineAccess;
use super::task::worker_of;
use super::{Machine, Replicated, RunsTasksWith, Worker};
use crate::rsm::effects::EndedAttempt;
use crate::rsm::legacy::rules::{ReplayRules, version_of_history};
use crate::rsm::machine::digest::{DIGEST_FORMAT, Sums, difference};
use crate::rsm::machine::parts::{Layout, SavedParts, Tree};
use crate::rsm::machine::supported::SupportedVersions;
use crate::rsm::machine::task::missing_worker;
use crate::rsm::machine::version::{NEWEST_RSM, Versions};
use crate::rsm::runner::Rules;
use crate::rsm::{DynMachine, MACHINERY, MachineType, Parts};
use crate::services::raft::SnapshotBytes;
use crate::storage::format;

const FORMAT: u32 = 4;

/// With this variable, a history that is missing is recorded.
const RECORD: &str = "TRAITWIRE_TEST_RECORD";

/// The advice if today's code does not repeat a recorded history.
const ADVICE: &str = "raise `version` in `#[service]`, and keep the old rule while `cx.version()` is lower";
/// The advice if the same code that has just recorded a history does not repeat it.
const ADVICE_FOR_SAME_CODE: &str =
    "the method is not deterministic; use `cx.time()` and `cx.random()`, and do not rely on the order of a hash map";

/// The first line of a history file.
#[derive(Deserialize)]
struct FormatLine {
    format: u32,
}

/// A line of a history file, after the one with the format.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum HistoryLine {
    Header {
        /// The format of the digests in this file.
        digests: u32,
        /// The version of `rsm`, since format 4.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rsm: Option<u32>,
        versions: Versions,
        /// The state that the upgrade to these versions makes of the snapshot in each earlier file.
        upgraded: BTreeMap<String, Sums>,
        /// The services whose failed commands are undone in these versions.
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        atomic: BTreeSet<String>,
    },
    Command {
        call: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        caller: Option<String>,
        /// The key of the timer, if it is one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        timer: Option<String>,
        /// The time of a timer that runs after the last call.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        later_ms: Option<u64>,
        reply: String,
        reply_digest: Sums,
        state_digest: Sums,
    },
    /// A task has ended. The line of its `then` follows, as that of a timer.
    Attempt(EndedAttempt),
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
    if let Some(message) = missing_worker(&R::tasks(), "call `assert_history_holds_with_tasks`, with a mock") {
        panic!("{message}");
    }
    assert_holds::<R>(folder.as_ref(), &first, None, Box::new(|client| Box::pin(calls(client))));
}

/// Like [`assert_history_holds`], for a service with tasks. `worker` runs each right after the command that has started
/// it, without the waits between attempts. Let it reach each rule of each `then`, and always answer the same.
///
/// The history records the outcomes, so the files of earlier versions need no worker.
///
/// # Panics
/// As [`assert_history_holds`].
#[track_caller]
pub fn assert_history_holds_with_tasks<R: RunsTasksWith<W>, W>(
    folder: impl AsRef<Path>,
    first: impl Fn() -> R::State,
    worker: W,
    calls: impl AsyncFnOnce(RpcClient),
) {
    let worker = Some(worker_of::<R, W>(worker));
    assert_holds::<R>(folder.as_ref(), &first, worker, Box::new(|client| Box::pin(calls(client))));
}

#[track_caller]
fn assert_holds<R: Replicated>(folder: &Path, first: &dyn Fn() -> R::State, worker: Option<Worker>, calls: Calls<'_>) {
    let is_recording = std::env::var_os(RECORD).is_some_and(|value| value == "1");
    let mode = if is_recording { Mode::Record } else { Mode::Check };
    let tested = TestedServices {
        initial_state: &|| Box::new(Machine::<R>::new(first())),
        access: MachineAccess::for_services::<R>(),
        supported: MachineType::for_machine::<Machine<R>>().supported_versions(),
        worker,
    };
    if let Err(message) = check(folder, &tested, calls, mode) {
        panic!("{message}");
    }
}

/// What a test does if a history is missing.
#[derive(Clone, Copy, PartialEq)]
enum Mode {
    /// It fails.
    Check,
    /// It writes the file.
    Record,
}

/// The services under test, without their type.
struct TestedServices<'a> {
    initial_state: &'a dyn Fn() -> Box<dyn DynMachine>,
    access: MachineAccess,
    supported: SupportedVersions,
    worker: Option<Worker>,
}

/// What a test does with a client of the services.
type Calls<'a> = Box<dyn FnOnce(RpcClient) -> LocalBoxFuture<'a, ()> + 'a>;

/// Replays all histories in a directory, and makes sure that one of them has today's calls at today's versions.
/// If none has, `mode` decides whether that is an error or a new file is written.
fn check(directory: &Path, tested: &TestedServices<'_>, calls: Calls<'_>, mode: Mode) -> Result<(), String> {
    let supported = &tested.supported;
    let newest = newest_service_versions(supported);
    let mut files = read_directory(directory)?;
    files.retain(|file| !is_obsolete(file, supported, &newest));
    // The old files must still hold. The header of a new one records what the upgrades make of their states.
    let upgraded = check_files(directory, &files, tested)?;

    let atomic = atomic_services(tested, &newest);
    let rsm = Some(NEWEST_RSM);
    let mut lines =
        vec![HistoryLine::Header { digests: DIGEST_FORMAT, rsm, versions: newest.clone(), upgraded, atomic }];
    // This runs the test's calls on today's code. It writes no file.
    lines.extend(record(tested, newest.clone(), calls)?);
    if files.iter().any(|file| file.versions == newest && has_same_commands(file, &lines, tested, mode)) {
        return Ok(());
    }

    let path = free_path(directory, supported, &newest);
    let file = HistoryFile {
        name: String::new(),
        format: FORMAT,
        rsm: NEWEST_RSM,
        versions: newest,
        has_current_digests: true,
        upgraded: BTreeMap::new(),
        lines,
    };
    // Replaying what was just recorded finds a method that is not deterministic, before its history is written.
    replay(&file, tested.initial_state, ADVICE_FOR_SAME_CODE)?;
    match mode {
        Mode::Record => write_file(directory, &path, &file.lines),
        Mode::Check => Err(format!(
            "these commands have no history yet: run the test with {RECORD}=1, and commit {}",
            path.display()
        )),
    }
}

/// The newest version of each service. That of `rsm` is not a part of a history.
fn newest_service_versions(supported: &SupportedVersions) -> Versions {
    let mut newest = BTreeMap::from(supported.newest());
    newest.remove(MACHINERY);
    Versions::from(newest)
}

/// Whether a file is from a version whose rules the services have dropped. Such a file is skipped, whereas one from a
/// newer version is an error.
fn is_obsolete(file: &HistoryFile, supported: &SupportedVersions, newest: &Versions) -> bool {
    let is_newer = supported.services().any(|service| file.versions.get(service) > newest.get(service));
    !is_newer && supported.can_run(&file.versions).is_err()
}

/// Replays each file, and upgrades its last state. Returns the digests after the upgrades, by the names of the files.
fn check_files(
    directory: &Path,
    files: &[HistoryFile],
    tested: &TestedServices<'_>,
) -> Result<BTreeMap<String, Sums>, String> {
    let mut upgraded = BTreeMap::new();
    for file in files {
        let with_path = |message| format!("{}: {message}", directory.join(&file.name).display());
        tested.supported.can_run(&file.versions).map_err(|error| with_path(error.to_string()))?;
        check_atomic(file, tested).map_err(with_path)?;
        let runner = replay(file, tested.initial_state, ADVICE).map_err(with_path)?;
        if let Some(digest) = upgrade(runner, &tested.supported, file, files).map_err(with_path)? {
            upgraded.insert(file.name.clone(), digest);
        }
    }
    Ok(upgraded)
}

/// The services whose failed commands this release undoes in these versions.
fn atomic_services(tested: &TestedServices<'_>, versions: &Versions) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for service in (tested.access.methods.services)() {
        let name = service.version_name();
        if service.atomic_since.is_some_and(|since| since <= versions.get(name)) {
            names.insert(name.to_owned());
        }
    }
    names
}

/// Checks that failed commands are undone as when a file was recorded. Its own calls need not show a difference.
fn check_atomic(file: &HistoryFile, tested: &TestedServices<'_>) -> Result<(), String> {
    let Some(HistoryLine::Header { atomic: recorded, .. }) = file.lines.first() else { return Ok(()) };
    let today = atomic_services(tested, &file.versions);
    for name in today.symmetric_difference(recorded) {
        let version = file.versions.get(name);
        if recorded.contains(name) {
            return Err(format!("version {version} of `{name}` was `atomic`: keep that option"));
        }
        // Before format 4, a service at version 1 got its mark only if it had further options.
        if file.format < 4 && version == 1 {
            continue;
        }
        // A service that was added later has no calls in the file.
        let is_of_service = |method: &str| {
            let services = (tested.access.methods.services)();
            services.iter().any(|service| service.version_name() == name && service.method(method).is_some())
        };
        if commands(&file.lines).filter_map(|call| first_member(call)).any(|(method, _)| is_of_service(method)) {
            let next = version + 1;
            return Err(format!(
                "version {version} of `{name}` was not `atomic`: write `version = {next}, atomic_since = {next}`"
            ));
        }
    }
    Ok(())
}

/// Whether a file has the commands that were just recorded in `lines`, so that no new file is needed.
/// The calls are compared, not their replies. Recording also adds a file if a newer `rsm` stores something else.
fn has_same_commands(file: &HistoryFile, lines: &[HistoryLine], tested: &TestedServices<'_>, mode: Mode) -> bool {
    if mode == Mode::Record && file.rsm != NEWEST_RSM && !states(&file.lines).eq(states(lines)) {
        return false;
    }
    if file.format >= 3 || mode == Mode::Record {
        return commands(&file.lines).eq(commands(lines));
    }
    // Before format 3, timers ran in another order, or not at all after the last call. Such a file stays valid, but
    // recording adds one that has today's timers.
    let has_caller =
        |call: &&String| first_member(call).is_some_and(|(name, _)| tested.access.methods.find(name).is_ok());
    commands(&file.lines).filter(has_caller).eq(commands(lines).filter(has_caller))
}

/// The calls of the commands among these lines.
fn commands(lines: &[HistoryLine]) -> impl Iterator<Item = &String> {
    lines.iter().filter_map(|line| match line {
        HistoryLine::Command { call, .. } => Some(call),
        HistoryLine::Header { .. } | HistoryLine::Attempt(_) | HistoryLine::Snapshot { .. } => None,
    })
}

/// The digest of the state after each command among these lines.
fn states(lines: &[HistoryLine]) -> impl Iterator<Item = &Sums> {
    lines.iter().filter_map(|line| match line {
        HistoryLine::Command { state_digest, .. } => Some(state_digest),
        HistoryLine::Header { .. } | HistoryLine::Attempt(_) | HistoryLine::Snapshot { .. } => None,
    })
}

/// The path for a new history: `seats-2.jsonl`, or if that exists `seats-2.2.jsonl`, `seats-2.3.jsonl` and so on.
fn free_path(directory: &Path, supported: &SupportedVersions, versions: &Versions) -> PathBuf {
    let names: Vec<_> = supported.services().map(|service| format!("{service}-{}", versions.get(service))).collect();
    let stem = names.join("-");
    let mut path = directory.join(format!("{stem}.jsonl"));
    let mut number = 1_u64;
    while path.exists() {
        number += 1;
        path = directory.join(format!("{stem}.{number}.jsonl"));
    }
    path
}

/// A recorded history.
struct HistoryFile {
    name: String,
    format: u32,
    /// The version by whose rules its commands run.
    rsm: u32,
    versions: Versions,
    /// Whether its digests have today's format. Otherwise its commands only have to run.
    has_current_digests: bool,
    /// The field of the same name in its header.
    upgraded: BTreeMap<String, Sums>,
    lines: Vec<HistoryLine>,
}

impl HistoryFile {
    /// The field in which today's digest differs from one that this file has recorded, if they can be compared.
    /// `None` if they are equal, or if the file's digests have another format.
    fn differing_field(&self, today: &Sums, recorded: &Sums) -> Option<String> {
        if !self.has_current_digests {
            return None;
        }
        difference(today, recorded).map(str::to_owned)
    }
}

/// Writes a history to `path`, and creates its directory if necessary.
fn write_file(directory: &Path, path: &Path, lines: &[HistoryLine]) -> Result<(), String> {
    let mut text = format!("{{\"format\":{FORMAT}}}\n");
    for line in lines {
        text += &serde_json::to_string(line).map_err(|error| error.to_string())?;
        text.push('\n');
    }
    let with_path = |error| format!("{}: {error}", path.display());
    std::fs::create_dir_all(directory).map_err(with_path)?;
    std::fs::write(path, text).map_err(with_path)
}

/// Reads all histories in a directory, in the order of their names. A directory that cannot be read has none.
fn read_directory(directory: &Path) -> Result<Vec<HistoryFile>, String> {
    let Ok(entries) = std::fs::read_dir(directory) else { return Ok(Vec::new()) };
    let mut names: Vec<_> = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.retain(|name| name.ends_with(".jsonl"));
    names.sort();
    let mut files = Vec::new();
    for name in names {
        let with_path = |error| format!("{} {error}", directory.join(&name).display());
        files.push(read_file(directory, &name).map_err(with_path)?);
    }
    Ok(files)
}

/// Reads one history. Blank lines are ignored.
fn read_file(directory: &Path, name: &str) -> Result<HistoryFile, String> {
    let text =
        traitwire_schema::text::read(&directory.join(name)).map_err(|error| format!("cannot be read: {error}"))?;
    let mut lines = traitwire_schema::text::lines(&text).filter(|line| !line.trim().is_empty());
    let format_line = lines.next().unwrap_or_default();
    // This refuses a file of a newer format.
    let FormatLine { format } = format::read(format_line.as_bytes(), FORMAT).map_err(|error| error.to_string())?;
    let lines: Result<Vec<HistoryLine>, _> = lines.map(|line| format::read(line.as_bytes(), FORMAT)).collect();
    let lines = lines.map_err(|error| error.to_string())?;
    let [HistoryLine::Header { digests, rsm, versions, upgraded, .. }, .., HistoryLine::Snapshot { .. }] = &lines[..]
    else {
        return Err("is not a whole history: take it from version control again".to_owned());
    };
    Ok(HistoryFile {
        name: name.to_owned(),
        format,
        rsm: rsm_of(format, *rsm)?,
        versions: versions.clone(),
        has_current_digests: *digests == DIGEST_FORMAT,
        upgraded: upgraded.clone(),
        lines,
    })
}

/// The version of `rsm` of a file with this format, whose header has named `recorded`.
fn rsm_of(format: u32, recorded: Option<u32>) -> Result<u32, String> {
    match version_of_history(format).or(recorded) {
        Some(version) if version <= NEWEST_RSM => Ok(version),
        Some(version) => {
            Err(format!("has version {version} of `rsm`, and this release knows {NEWEST_RSM}: upgrade Traitwire"))
        }
        None => Err("does not name its version of `rsm`: take it from version control again".to_owned()),
    }
}

/// Runs the commands of a file, and compares each reply and state with the recorded one. Returns a runner with the
/// state in the file's snapshot. `advice` ends the message if a command differs.
fn replay(
    file: &HistoryFile,
    initial_state: &dyn Fn() -> Box<dyn DynMachine>,
    advice: &str,
) -> Result<HistoryRunner, String> {
    let rules = Rules { rsm: ReplayRules::of(file.rsm), ..Rules::NEWEST };
    let mut runner = HistoryRunner::new(initial_state(), file.versions.clone(), rules);
    // The snapshot shows which services the file knows. If it cannot be read, its own line reports that below.
    if let Ok((_, positions)) = restore(file, initial_state) {
        runner.part_positions = Some(positions);
    }
    for line in &file.lines {
        match line {
            HistoryLine::Header { .. } => {}
            HistoryLine::Attempt(ended) => runner.end_attempt(ended),
            HistoryLine::Command { call, caller, timer, later_ms, reply, reply_digest, state_digest } => {
                runner.later_ms = *later_ms;
                let cannot_run = |error| format!("{call} can no longer be run, but logs hold such calls: {error}");
                let (new_reply, new_digest) =
                    runner.repeat(timer.as_deref(), call, caller.as_deref()).map_err(cannot_run)?;
                if let Some(field) = file.differing_field(&new_digest, reply_digest) {
                    // The digest of a reply also covers the effects of the command, such as its timers.
                    if new_reply == *reply {
                        return Err(format!("{call} now has another effect in `{field}`: {advice}"));
                    }
                    return Err(format!("{call} was answered with {reply}, and now with {new_reply}: {advice}"));
                }
                if let Some(field) = file.differing_field(&runner.digest(), state_digest) {
                    return Err(format!("{call} now stores something else in `{field}`: {advice}"));
                }
            }
            HistoryLine::Snapshot { digest, .. } => {
                let (restored, _) = restore(file, initial_state)?;
                runner.restore(restored);
                if let Some(field) = file.differing_field(&runner.digest(), digest) {
                    return Err(format!("`{field}` does not come back from its snapshot as it was"));
                }
            }
        }
    }
    Ok(runner)
}

/// Restores the snapshot of a file into a new machine. The state of several services has one *part* for each, so this
/// also returns where the snapshot's parts are among today's: services may have been added since.
fn restore(
    file: &HistoryFile,
    initial_state: &dyn Fn() -> Box<dyn DynMachine>,
) -> Result<(Box<dyn DynMachine>, Tree<usize>), String> {
    let Some(HistoryLine::Snapshot { parts, bytes, .. }) = file.lines.last() else {
        unreachable!("a file ends with one")
    };
    // A file of format 1 does not name its parts, so the methods that it calls identify them.
    let methods = commands(&file.lines).filter_map(|call| first_member(call));
    let called = methods.map(|(method, _)| method.to_owned()).collect();
    let described = SavedParts { layout: parts.as_ref(), commands: Some(&called) };
    let mut machine = initial_state();
    let positions = Parts::new(&*machine).restore(&mut *machine, described, &mut &bytes.0[..]).map_err(|error| {
        format!("its snapshot can no longer be read ({error}): keep old fields, and give new ones a default")
    })?;
    Ok((machine, positions))
}

/// Upgrades the state of `file`, which `runner` holds, step by step to today's versions. Returns the digest of the
/// final state, or `None` if it needs no upgrade.
///
/// Each step is compared with the headers of `files`. For example, the header of `seats-2.jsonl` has the digest that
/// the state of `seats-1.jsonl` must have after its upgrade to version 2.
fn upgrade(
    mut runner: HistoryRunner,
    supported: &SupportedVersions,
    file: &HistoryFile,
    files: &[HistoryFile],
) -> Result<Option<Sums>, String> {
    let mut upgraded = None;
    // Each step raises one service to its next version.
    while let Some((service, to)) = supported.next(&runner.versions, |service, _| service != MACHINERY) {
        runner.upgrade(service, to);
        // A node must be able to save the upgraded state.
        runner.snapshot()?;
        let digest = runner.digest();
        for later in files.iter().filter(|later| later.has_current_digests && later.versions == runner.versions) {
            if let Some(recorded) = later.upgraded.get(&file.name)
                && let Some(field) = difference(&digest, recorded)
            {
                return Err(format!(
                    "the upgrade of `{service}` to version {to} now stores something else in `{field}`"
                ));
            }
        }
        upgraded = Some(digest);
    }
    Ok(upgraded)
}
