//! `status`: shows the state of each node.

mod survey;

use std::collections::BTreeSet;
use std::time::Duration;

use indicatif::HumanBytes;
use serde_json::json;

use self::survey::{Answer, Survey};
use super::arguments::{Endpoints, seconds};
use super::failure::Failure;
use super::output::{note, print_line, readable};
use crate::services::rsm::{
    Agreement, LoadStep, OverviewReply, SnapshotLoad, SpaceReply, StateCheck, StatusReply, TimerCount, UnreachablePeer,
    VersionInfo, VersionsReply,
};

/// Show the role and the progress of each node.
///
/// Shows the nodes of --endpoints and all other members of their cluster. If a node needs attention, its line ends with
/// the reason. A server that has its state in memory belongs to no cluster and has the role `memory`. The last lines,
/// on standard error, have the release, the version of each service, the timers of each method, the size of the state
/// and the free disk. See also `traitwire member list`.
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
    /// Also exit with 1 if any node has a problem, knows no leader or cannot reach another member, although the
    /// cluster serves.
    #[arg(long)]
    strict: bool,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

impl Status {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        self.endpoints.refuse_foreign()?;
        let survey = self.survey().await;
        self.print(&survey)?;
        if let Some(versions) = versions(&survey).filter(|_| !self.json) {
            note(readable(&versions));
        }
        if let Some(space) = survey.leader().and_then(|leader| leader.space.as_ref()).filter(|_| !self.json) {
            note(sizes(space));
        }
        if survey.is_partial() {
            note("warning: no node has listed the members in time, so some may be missing here");
        }
        self.check(&survey)?;
        Ok(u8::from(!survey.answers.iter().all(|(_, answer)| answer.is_ok())))
    }

    /// Fails if the cluster cannot serve, and with --strict for any problem.
    fn check(&self, survey: &Survey) -> Result<(), Failure> {
        let fail = |code: &str, message: &str| Err(Failure::new(message).with("code", code));
        let clusters: BTreeSet<_> = survey.nodes().filter_map(|node| node.status.cluster_id).collect();
        let is_memory = survey.answers.iter().any(|(_, answer)| matches!(answer, Ok(Answer::Memory)));
        if !is_memory && survey.nodes().all(|node| node.status.leader.is_none()) {
            return fail("no_leader", &why_no_leader(survey));
        }
        if clusters.len() > 1 {
            let message = "these nodes belong to different clusters, and a client of all of them would mix their data";
            return fail("several_clusters", message);
        }
        match survey.leader().map(|leader| &leader.space) {
            None if survey.is_partial() => return fail("leader_unreachable", "the leader cannot be reached"),
            Some(Some(space)) if space.refuses_growth => {
                return fail("no_space", "the cluster accepts only writes that free space");
            }
            Some(_) | None => {}
        }
        let needs_attention = |OverviewReply { status, unreachable, .. }: &OverviewReply| {
            status.leader.is_none()
                || !warning(status).is_empty()
                || !unreachable.is_empty()
                || survey.is_outsider(status)
        };
        if self.strict && (survey.is_partial() || survey.nodes().any(needs_attention)) {
            return fail("problem", "a node needs attention");
        }
        Ok(())
    }

    fn print(&self, survey: &Survey) -> Result<(), Failure> {
        let widths = Widths::new(survey);
        let Widths { index: width, lag: lag_width } = widths;
        if !self.json {
            print_line(format_args!(
                "{:<4}{:<12}{:>6}{:>8}{:>width$}{:>width$}{:>lag_width$}  url",
                "id", "role", "term", "leader", "commit", "applied", "lag"
            ))?;
        }
        for (url, answer) in &survey.answers {
            match answer {
                Ok(Answer::Node(node)) if self.json => {
                    let OverviewReply { status, versions, space, unreachable, snapshot } = &**node;
                    let mut line = serde_json::to_value(status).map_err(Failure::new)?;
                    line["url"] = json!(url);
                    line["lag"] = json!(lag(status, survey));
                    if survey.is_outsider(status) {
                        line["member"] = json!(false);
                    }
                    if !unreachable.is_empty() {
                        line["unreachable"] = json!(unreachable);
                    }
                    if let Some(VersionsReply { versions, holds_version, release, timers, .. }) = versions {
                        line["timers"] = json!(timers);
                        line["release"] = json!(release);
                        (line["versions"], line["holds_version"]) = (json!(versions), json!(holds_version));
                    }
                    space.iter().for_each(|space| line["space"] = json!(space));
                    snapshot.iter().for_each(|snapshot| line["snapshot"] = json!(snapshot));
                    print_line(line)?;
                }
                Ok(Answer::Node(node)) => {
                    let (row, warning) = (row(&node.status, survey, widths), warning(&node.status));
                    let peers: String = node.unreachable.iter().map(cannot_reach).collect();
                    let snapshot = node.snapshot.map(snapshot_load).unwrap_or_default();
                    print_line(format_args!("{row}{url}{warning}{snapshot}{}", readable(&peers)))?;
                }
                Ok(Answer::Memory) if self.json => print_line(json!({ "url": url, "role": "memory" }))?,
                Ok(Answer::Memory) => print_line(format_args!("{:<4}{:<2$}  {url}", "-", "memory", widths.row() - 4))?,
                Err(error) if self.json => {
                    let error = json!({ "code": error.code().as_str(), "message": error.message() });
                    print_line(json!({ "url": url, "error": error }))?;
                }
                Err(error) => {
                    print_line(format_args!("{:<2$}  {url}: {}", "-", readable(&error.to_string()), widths.row()))?;
                }
            }
        }
        Ok(())
    }
}

/// Says that there is no leader, with the first error, which may be the cause.
fn why_no_leader(survey: &Survey) -> String {
    let what = if survey.nodes().next().is_some() { "no node knows a leader" } else { "no node answers" };
    match survey.answers.iter().find_map(|(_, answer)| answer.as_ref().err()) {
        Some(error) => format!("{what}; {}", readable(error.message())),
        None => what.to_owned(),
    }
}

fn cannot_reach(UnreachablePeer { id, url, reason }: &UnreachablePeer) -> String {
    format!("  (cannot reach node {id} at {url}: {reason})")
}

fn snapshot_load(SnapshotLoad { step, bytes, .. }: SnapshotLoad) -> String {
    let verb = if step == LoadStep::Receiving { "receiving" } else { "loading" };
    format!("  ({verb} a snapshot: {} so far)", HumanBytes(bytes))
}

fn sizes(space: &SpaceReply) -> String {
    let size = |bytes: Option<u64>| bytes.map_or_else(|| "unknown".to_owned(), |bytes| HumanBytes(bytes).to_string());
    let quota = space.quota_bytes.map_or_else(|| "no quota".to_owned(), |it| format!("a quota of {}", HumanBytes(it)));
    let tables = space.tables.map(|it| format!(" ({} rows in {} of files)", it.rows, HumanBytes(it.file_bytes)));
    let tables = tables.unwrap_or_default();
    format!(
        "state: {}{tables}, with {quota}; free on the leader's disk: {}",
        HumanBytes(space.state_bytes),
        size(space.disk_free_bytes)
    )
}

/// The versions of the cluster, and what keeps it from raising them.
fn versions(survey: &Survey) -> Option<String> {
    let nodes = survey.nodes().map(|node| (&node.status, node.versions.as_ref()));
    let (_, furthest) = nodes.clone().filter(|(_, it)| it.is_some()).max_by_key(|(status, _)| status.applied_index)?;
    let describe = |VersionInfo { name, version, .. }: &VersionInfo| {
        let has_next = |it: &VersionsReply| it.versions.iter().any(|it| it.name == *name && it.newest > *version);
        let ids = |is_meant: &dyn Fn(Option<&VersionsReply>) -> bool| {
            let meant = nodes.clone().filter(|(_, versions)| is_meant(*versions));
            meant.map(|(status, _)| status.id.to_string()).collect::<Vec<_>>().join(", ")
        };
        let (ready, holding) = (ids(&|it| it.is_some_and(has_next)), ids(&|it| it.is_some_and(|it| it.holds_version)));
        match (ready.is_empty(), holding.is_empty()) {
            (true, _) => format!("{name} {version}"),
            (false, true) => format!("{name} {version} (nodes that know the next: {ready})"),
            (false, false) => format!("{name} {version} (nodes that know the next: {ready}; held by: {holding})"),
        }
    };
    let releases = nodes.clone().map(|(_, it)| it.and_then(|it| it.release.as_deref()).unwrap_or("an earlier one"));
    let releases = Vec::from_iter(BTreeSet::from_iter(releases));
    let versions: Vec<_> = furthest?.versions.iter().map(describe).collect();
    let timers: String = furthest?.timers.iter().map(timers_line).collect();
    Some(format!("release: {}\nversions: {}{timers}", releases.join(" and "), versions.join(", ")))
}

fn timers_line(TimerCount { method, pending, failed }: &TimerCount) -> String {
    format!("\ntimers of {method}: {pending} pending, {failed} failed")
}

/// The number of entries that some node has and this one has yet to apply.
fn lag(status: &StatusReply, survey: &Survey) -> u64 {
    if survey.is_outsider(status) { 0 } else { newest_index(survey).saturating_sub(status.applied_index) }
}

/// The same for people. The log of a restored cluster begins at a huge index, which is not a number of entries.
fn lag_text(status: &StatusReply, survey: &Survey) -> String {
    match lag(status, survey) {
        1.. if status.applied_index == 0 => "all".to_owned(),
        lag => lag.to_string(),
    }
}

fn newest_index(survey: &Survey) -> u64 {
    survey.nodes().map(|node| node.status.last_log_index).max().unwrap_or(0)
}

/// The reason why a node needs attention, if it does.
fn warning(status: &StatusReply) -> String {
    let problem = status.problem.as_ref().map_or_else(String::new, |problem| format!("  ({})", readable(problem)));
    let states = match status.state_check {
        Some(StateCheck { index, agreement: Agreement::Disputed }) => {
            format!("  (the nodes have different states at index {index}, and none has a majority)")
        }
        Some(StateCheck { index, agreement: Agreement::Differs }) => {
            format!("  (its state at index {index} differs from that of the majority)")
        }
        Some(StateCheck { agreement: Agreement::Agreed, .. }) | None => String::new(),
    };
    // A node that has a problem names the difference in it.
    if problem.is_empty() { states } else { problem }
}

/// The widths of the columns whose numbers can be long.
#[derive(Clone, Copy)]
struct Widths {
    index: usize,
    lag: usize,
}

impl Widths {
    fn new(survey: &Survey) -> Self {
        let lag = survey.nodes().map(|node| lag_text(&node.status, survey).len() + 1).max().unwrap_or(0);
        Self { index: (newest_index(survey).to_string().len() + 1).max(10), lag: lag.max(6) }
    }

    /// The width of all columns before the URL.
    fn row(self) -> usize {
        30 + 2 * self.index + self.lag
    }
}

fn row(status: &StatusReply, survey: &Survey, Widths { index: width, lag: lag_width }: Widths) -> String {
    let role = format!("{:?}", status.role).to_lowercase();
    let role = if survey.is_outsider(status) { "non-member" } else { &role };
    let leader = status.leader.map_or("-".to_owned(), |leader| leader.to_string());
    format!(
        "{:<4}{role:<12}{:>6}{leader:>8}{:>width$}{:>width$}{:>lag_width$}  ",
        status.id,
        status.term,
        status.commit_index,
        status.applied_index,
        lag_text(status, survey)
    )
}
