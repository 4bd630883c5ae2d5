//! `status`: shows the state of each node.

mod backups;
mod disk;
mod in_force;
mod survey;

use std::collections::BTreeSet;
use std::time::Duration;

use indicatif::HumanBytes;
use serde_json::json;

use self::survey::{Answer, Survey};
use super::arguments::{Endpoints, seconds};
use super::columns::{self, Left, Right};
use super::failure::Failure;
use super::output::{note, print_line, readable};
use crate::services::rsm::{
    Agreement, KeyHolder, KeySpace, LoadStep, OverviewReply, SnapshotLoad, SpaceReply, StateCheck, StatusReply,
    TimerCount, UnreachablePeer, VersionInfo, VersionsReply,
};

/// Copying this much plain state takes several times as long as the rest of a small command.
const SLOW_COPY_BYTES: u64 = 16 << 10;

/// Show the role and the progress of each node.
///
/// Shows the nodes of --endpoints and all other members of their cluster. If a node needs attention, its line ends with
/// the reason. A server that has its state in memory belongs to no cluster and has the role `memory`. The last lines,
/// on standard error, have the release, the binaries in force and the nodes on trial, the version of each service, the
/// timers of each method, the size of the state, the free disk, the last backup, how far each archive reaches, and how
/// much idempotency keys take. Admins also see the callers that hold the most of those. See also
/// `traitwire member list`.
///
/// Exit codes: 0 all nodes answer, and the cluster serves; 1 a node does not answer, there is no leader within reach,
/// the leader refuses writes for lack of space, or the nodes belong to several clusters; 2 wrong usage. With --json,
/// each node is one line: its status, or `{"url","error":{"code","message"}}`. If the cluster cannot serve, the last
/// line is `{"error":{"code","message"}}`, with `no_leader`, `leader_unreachable`, `no_space` or `several_clusters`.
#[derive(clap::Args)]
pub(super) struct Status {
    #[command(flatten)]
    endpoints: Endpoints,
    /// How long to wait for the answer of each node, such as 5, 0.5 or 500ms.
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = seconds)]
    timeout: Duration,
    /// Also exit with 1 if any node is not ready, has a problem, has a nearly full disk, knows no leader or cannot
    /// reach another member, although the cluster serves.
    #[arg(long)]
    strict: bool,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

impl Status {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        // Some commands also accept the URLs of other kinds of servers. This one needs nodes.
        self.endpoints.refuse_foreign()?;
        let survey = self.survey().await;
        if self.json {
            print_json(&survey)?;
        } else {
            print_table(&survey)?;
            if let Some(versions) = versions(&survey) {
                note(readable(&versions));
            }
            if let Some(leader) = survey.leader() {
                note(sizes(&leader.space));
            }
            for line in backups::lines(survey.nodes().map(|node| &node.backups)) {
                note(readable(&line));
            }
            if let Some(space) = survey.leader().map(|leader| leader.idempotency_keys)
                && space.keys > 0
            {
                note(idempotency_keys(space, &survey.key_holders));
            }
            if let Some(bytes) = survey.leader().and_then(|leader| leader.copied_bytes)
                && bytes >= SLOW_COPY_BYTES
            {
                note(format_args!(
                    "note: each atomic command that can fail copies {} of plain state: keep large collections in a \
                     `Table`",
                    HumanBytes(bytes)
                ));
            }
        }
        // Partial means that nodes have answered, but none has listed the members.
        if survey.is_partial() {
            note("warning: no node has listed the members in time, so some may be missing here");
        }
        self.check(&survey)?;
        // A node that does not answer gives exit code 1 even if the cluster serves. Its line already says why.
        let have_all_answered = survey.answers.iter().all(|(_, answer)| answer.is_ok());
        Ok(if have_all_answered { 0 } else { 1 })
    }

    /// Fails if the cluster cannot serve, and with --strict for any problem.
    fn check(&self, survey: &Survey) -> Result<(), Failure> {
        let fail = |code: &str, message: &str| Err(Failure::new(message).with("code", code));
        let clusters = survey.clusters();
        let is_memory = survey.answers.iter().any(|(_, answer)| matches!(answer, Ok(Answer::Memory)));
        // A server with its state in memory serves without a leader.
        if !is_memory && survey.nodes().all(|node| node.status.leader.is_none()) {
            return fail("no_leader", &why_no_leader(survey));
        }
        if clusters.len() > 1 {
            let each: Vec<_> = clusters.iter().map(|(id, urls)| format!("{id} at {}", urls.join(", "))).collect();
            let message = format!(
                "these nodes belong to different clusters, and a client of all of them would mix their data: {}",
                each.join("; ")
            );
            return fail("several_clusters", &readable(&message));
        }
        let leader = survey.leader();
        // The leader is not among the nodes that have answered, and without a list of the members it cannot be found.
        if leader.is_none() && survey.is_partial() {
            return fail("leader_unreachable", "the leader cannot be reached");
        }
        if leader.is_some_and(|leader| leader.space.refuses_growth) {
            return fail("no_space", "the cluster accepts only writes that free space");
        }
        if self.strict && (survey.is_partial() || survey.nodes().any(|node| needs_attention(node, survey))) {
            return fail("problem", "a node needs attention");
        }
        Ok(())
    }
}

/// Whether `--strict` fails because of this node.
fn needs_attention(node: &OverviewReply, survey: &Survey) -> bool {
    let is_cut_off = node.status.leader.is_none() || !node.unreachable.is_empty();
    let has_warning = !warning(node).is_empty();
    // An outsider is a node that the list of the members lacks.
    is_cut_off || has_warning || !node.is_ready || survey.is_outsider(&node.status)
}

fn print_table(survey: &Survey) -> Result<(), Failure> {
    let header = [
        ("id", Left),
        ("role", Left),
        ("term", Right),
        ("leader", Right),
        ("commit", Right),
        ("applied", Right),
        ("lag", Right),
        ("url", Left),
    ];
    let rows = survey.answers.iter().map(|(url, answer)| match answer {
        Ok(Answer::Node(node)) => cells(url, node, survey),
        Ok(Answer::Memory) => cells_without_status("memory", url),
        Err(error) => cells_without_status("", &format!("{url}: {}", readable(&error.to_string()))),
    });
    for line in columns::lines(&header, rows) {
        print_line(line)?;
    }
    Ok(())
}

/// The row of a node. Its last cell has the URL, and the reasons why the node needs attention.
fn cells(url: &str, node: &OverviewReply, survey: &Survey) -> [String; 8] {
    let status = &node.status;
    let role = format!("{:?}", status.role).to_lowercase();
    let warning = warning(node);
    let peers: String = node.unreachable.iter().map(cannot_reach).collect();
    let snapshot = node.snapshot.map(snapshot_load).unwrap_or_default();
    let has_no_other_reason = warning.is_empty() && snapshot.is_empty();
    let unready = if !node.is_ready && has_no_other_reason { "  (not ready)" } else { "" };
    [
        status.id.to_string(),
        if survey.is_outsider(status) { "non-member".to_owned() } else { role },
        status.term.to_string(),
        status.leader.map_or("-".to_owned(), |leader| leader.to_string()),
        status.commit_index.to_string(),
        status.applied_index.to_string(),
        lag_text(status, survey),
        format!("{url}{warning}{snapshot}{unready}{}", readable(&peers)),
    ]
}

/// The row of a server that is not a node, or does not answer.
fn cells_without_status(role: &str, url: &str) -> [String; 8] {
    ["-", role, "", "", "", "", "", url].map(str::to_owned)
}

fn print_json(survey: &Survey) -> Result<(), Failure> {
    for (url, answer) in &survey.answers {
        let line = match answer {
            Ok(Answer::Node(node)) => node_json(url, node, survey)?,
            Ok(Answer::Memory) => json!({ "url": url, "role": "memory" }),
            Err(error) => json!({ "url": url, "error": { "code": error.code().as_str(), "message": error.message() } }),
        };
        print_line(line)?;
    }
    Ok(())
}

/// The status of a node, with a further field for each thing that is known about it.
fn node_json(url: &str, node: &OverviewReply, survey: &Survey) -> Result<serde_json::Value, Failure> {
    let OverviewReply { status, versions, space, unreachable, snapshot, idempotency_keys, .. } = node;
    let mut line = serde_json::to_value(status).map_err(Failure::new)?;
    line["url"] = json!(url);
    line["lag"] = json!(lag(status, survey));
    line["ready"] = json!(node.is_ready);
    line["binary"] = json!(node.binary);
    line["binary"]["on_trial"] = json!(node.binary.is_on_trial());
    line["backups"] = json!(node.backups);
    if survey.is_outsider(status) {
        line["member"] = json!(false);
    }
    if !unreachable.is_empty() {
        line["unreachable"] = json!(unreachable);
    }
    let VersionsReply { versions, holds_version, release, timers, .. } = versions;
    line["timers"] = json!(timers);
    line["release"] = json!(release);
    line["versions"] = json!(versions);
    line["holds_version"] = json!(holds_version);
    line["space"] = json!(space);
    if let Some(snapshot) = snapshot {
        line["snapshot"] = json!(snapshot);
    }
    line["idempotency_keys"] = json!(idempotency_keys);
    let is_leader = survey.leader().is_some_and(|leader| leader.status.id == status.id);
    if is_leader && !survey.key_holders.is_empty() {
        line["idempotency_keys"]["holders"] = json!(survey.key_holders);
    }
    Ok(line)
}

/// Says that there is no leader, with the first error, which may be the cause.
fn why_no_leader(survey: &Survey) -> String {
    let what = if survey.nodes().next().is_some() { "no node knows a leader" } else { "no node answers" };
    match survey.answers.iter().find_map(|(_, answer)| answer.as_ref().err()) {
        Some(error) => format!("{what}; {}", readable(error.message())),
        None => what.to_owned(),
    }
}

fn cannot_reach(UnreachablePeer { id, url, reason, .. }: &UnreachablePeer) -> String {
    format!("  (cannot reach node {id} at {url}: {reason})")
}

fn snapshot_load(SnapshotLoad { step, bytes, .. }: SnapshotLoad) -> String {
    let verb = if step == LoadStep::Receiving { "receiving" } else { "loading" };
    format!("  ({verb} a snapshot: {} so far)", HumanBytes(bytes))
}

/// The line with the size of the state, its quota and the leader's free disk.
fn sizes(space: &SpaceReply) -> String {
    let state = HumanBytes(space.state_bytes);
    let tables = match space.tables {
        Some(tables) => format!(" ({} rows in {} of files)", tables.rows, HumanBytes(tables.file_bytes)),
        None => String::new(),
    };
    let quota = match space.quota_bytes {
        Some(bytes) => format!("a quota of {}", HumanBytes(bytes)),
        None => "no quota".to_owned(),
    };
    format!("state: {state}{tables}, with {quota}; free on the leader's disk: {}", disk::free_space(space))
}

/// The lines with the size of all idempotency keys, and of those of the largest holders.
fn idempotency_keys(KeySpace { keys, bytes, limit_bytes, .. }: KeySpace, holders: &[KeyHolder]) -> String {
    let mut lines =
        vec![format!("idempotency keys: {keys} in {}, with a limit of {}", HumanBytes(bytes), HumanBytes(limit_bytes))];
    for KeyHolder { caller, keys, bytes, .. } in holders {
        let name = match caller {
            // The quotes and escapes keep a name from passing for another line, or for the anonymous callers.
            Some(name) => format!("{name:?}"),
            None => "anonymous callers".to_owned(),
        };
        lines.push(format!("idempotency keys of {name}: {keys} in {}", HumanBytes(*bytes)));
    }
    lines.join("\n")
}

/// The lines with the releases of the nodes, the versions of the cluster and its timers. The latter two come from the
/// node that has applied most. `None` if no node has answered.
fn versions(survey: &Survey) -> Option<String> {
    let furthest = &survey.nodes().max_by_key(|node| node.status.applied_index)?.versions;
    let releases: BTreeSet<_> = survey.nodes().map(|node| node.versions.release.as_str()).collect();
    let releases = Vec::from_iter(releases).join(" and ");
    let versions: Vec<_> = furthest.versions.iter().map(|current| describe_version(current, survey)).collect();
    let timers: String = furthest.timers.iter().map(timers_line).collect();
    let members: Vec<_> = survey.nodes().filter(|node| !survey.is_outsider(&node.status)).collect();
    let in_force = in_force::lines(&members);
    Some(format!("release: {releases}{in_force}\nversions: {}{timers}", versions.join(", ")))
}

/// The version of one service. During an upgrade, also the nodes that know the next one, and those that hold it back.
fn describe_version(current: &VersionInfo, survey: &Survey) -> String {
    let VersionInfo { name, version, .. } = current;
    let mut ready = Vec::new();
    let mut holding = Vec::new();
    for node in survey.nodes() {
        let reply = &node.versions;
        // `version` is the one that the cluster runs, and `newest` the highest that this node's binary supports.
        if reply.versions.iter().any(|known| known.name == *name && known.newest > *version) {
            ready.push(node.status.id.to_string());
        }
        // The node runs with `--hold-version`.
        if reply.holds_version {
            holding.push(node.status.id.to_string());
        }
    }
    if ready.is_empty() {
        return format!("{name} {version}");
    }
    let held_by = if holding.is_empty() { String::new() } else { format!("; held by: {}", holding.join(", ")) };
    format!("{name} {version} (nodes that know the next: {}{held_by})", ready.join(", "))
}

fn timers_line(count: &TimerCount) -> String {
    format!("\n{} of {}: {}", count.kind(), count.method, count.describe())
}

/// The number of entries that some node of its cluster has and this one has yet to apply.
fn lag(status: &StatusReply, survey: &Survey) -> u64 {
    if survey.is_outsider(status) {
        return 0;
    }
    let newest_index = survey.nodes_beside(status).map(|node| node.status.last_log_index).max().unwrap_or(0);
    newest_index.saturating_sub(status.applied_index)
}

/// The lag for people. It is `all` for a node that has applied nothing: the log of a restored cluster begins at a huge
/// index, so the difference would not be a number of entries.
fn lag_text(status: &StatusReply, survey: &Survey) -> String {
    let lag = lag(status, survey);
    if lag > 0 && status.applied_index == 0 { "all".to_owned() } else { lag.to_string() }
}

/// The reason why a node needs attention, or an empty text.
fn warning(node: &OverviewReply) -> String {
    let status = &node.status;
    // If the state of a node with a problem differs, the problem says so already.
    if let Some(problem) = &status.problem {
        return format!("  ({})", readable(problem));
    }
    match status.state_check {
        Some(StateCheck { index, agreement: Agreement::Disputed }) => {
            format!("  (the nodes have different states at index {index}, and none has a majority)")
        }
        Some(StateCheck { index, agreement: Agreement::Differs }) => {
            format!("  (its state at index {index} differs from that of the majority)")
        }
        Some(StateCheck { agreement: Agreement::Agreed, .. }) | None => match disk::shortage(&node.space) {
            Some(shortage) => format!("  ({shortage})"),
            None => String::new(),
        },
    }
}
