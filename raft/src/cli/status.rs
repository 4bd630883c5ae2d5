//! `status`: shows the state of each node.

use std::collections::BTreeSet;
use std::time::Duration;

use indicatif::HumanBytes;
use serde_json::json;
use tokio::time::timeout;
use traitwire::{Call, Code, RpcClient, RpcError};

use super::application::application;
use super::arguments::{Endpoints, seconds};
use super::failure::Failure;
use super::output::{note, print_line, readable};
use crate::services::member::{MemberInfo, Members as _, MembersStub};
use crate::services::rsm::{
    Agreement, Rsm, RsmStub, SpaceReply, StateCheck, StatusReply, TimerCount, VersionInfo, VersionsReply,
};

/// Show the role and the progress of each node.
///
/// Shows the nodes of --endpoints and all other members of their cluster. A message behind the URL of a node means that
/// it needs attention. A server that has its state in memory belongs to no cluster and has the role `memory`. The last
/// lines, on standard error, have the release, the version of each service, the size of the state and the free disk.
/// See also `traitwire member list`.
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
    /// Also exit with 1 if any node has a problem or knows no leader, although the cluster serves.
    #[arg(long)]
    strict: bool,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

/// The answer of a server.
enum Answer {
    /// A node, with its versions and sizes if its program reports them.
    Node(Box<StatusReply>, Option<VersionsReply>, Option<SpaceReply>),
    Memory,
}

/// The URLs of servers, and their answers.
type Answers = Vec<(String, Result<Answer, RpcError>)>;

impl Status {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        self.endpoints.refuse_foreign()?;
        let given: Vec<_> = self.endpoints.clients(None).collect();
        let mut answers = self.ask_all(given.clone()).await?;
        let others = self.other_members(&given, &answers).await;
        let knows_members = others.is_some() || nodes(&answers).next().is_none();
        answers.extend(self.ask_all(others.unwrap_or_default()).await?);
        self.print(&answers)?;
        if let Some(versions) = versions(&answers).filter(|_| !self.json) {
            note(readable(&versions));
        }
        if let Some(space) = leader(&answers).and_then(|(_, space)| space).filter(|_| !self.json) {
            note(sizes(space));
        }
        if !knows_members {
            note("warning: no node has listed the members in time, so some may be missing here");
        }
        self.check(&answers, knows_members)?;
        Ok(u8::from(!answers.iter().all(|(_, answer)| answer.is_ok())))
    }

    /// Fails if the cluster cannot serve, and with --strict for any problem.
    fn check(&self, answers: &Answers, knows_members: bool) -> Result<(), Failure> {
        let fail = |code: &str, message: &str| Err(Failure::new(message).with("code", code));
        let clusters: BTreeSet<_> = nodes(answers).filter_map(|status| status.cluster_id).collect();
        let is_memory = answers.iter().any(|(_, answer)| matches!(answer, Ok(Answer::Memory)));
        if !is_memory && nodes(answers).all(|status| status.leader.is_none()) {
            return fail("no_leader", "no node knows a leader");
        }
        if clusters.len() > 1 {
            let message = "these nodes belong to different clusters, and a client of all of them would mix their data";
            return fail("several_clusters", message);
        }
        match leader(answers) {
            None if !knows_members => return fail("leader_unreachable", "the leader cannot be reached"),
            Some((_, Some(space))) if space.refuses_growth => {
                return fail("no_space", "the cluster accepts only writes that free space");
            }
            Some(_) | None => {}
        }
        if self.strict && (!knows_members || nodes(answers).any(|it| it.leader.is_none() || !warning(it).is_empty())) {
            return fail("problem", "a node needs attention");
        }
        Ok(())
    }

    /// Asks all servers at the same time.
    async fn ask_all(&self, servers: Vec<(String, RpcClient)>) -> Result<Answers, Failure> {
        let mut asked = Vec::new();
        for (url, client) in servers {
            let time = self.timeout;
            asked.push((url, tokio::spawn(async move { timeout(time, ask(client)).await })));
        }
        let mut answers = Vec::new();
        for (url, asked) in asked {
            let late = |_| RpcError::deadline_exceeded(format!("no answer within {:?}", self.timeout));
            let answer = asked.await.map_err(Failure::new)?.map_err(late).flatten();
            answers.push((url, answer));
        }
        Ok(answers)
    }

    /// The members of the cluster that are not among the given servers. `None` if no node lists them.
    async fn other_members(
        &self,
        given: &[(String, RpcClient)],
        answers: &Answers,
    ) -> Option<Vec<(String, RpcClient)>> {
        let id = |answer: &Result<Answer, RpcError>| match answer {
            Ok(Answer::Node(status, ..)) => Some(status.id),
            Ok(Answer::Memory) | Err(_) => None,
        };
        let ids: Vec<_> = answers.iter().filter_map(|(_, answer)| id(answer)).collect();
        let nodes = given.iter().zip(answers).filter(|(_, (_, answer))| id(answer).is_some());
        for ((_, client), _) in nodes {
            let list = timeout(self.timeout, MembersStub::new(client.clone()).list()).await;
            let Ok(Ok(list)) = list else { continue };
            let is_other = |member: &MemberInfo| {
                let is_given = given.iter().any(|(url, _)| member.url.as_ref() == Some(url));
                !ids.contains(&member.id) && !is_given
            };
            let others = list.members.into_iter().filter(is_other).filter_map(|member| member.url);
            return Some(others.map(|url| (url.clone(), self.endpoints.client(&url).build())).collect());
        }
        None
    }

    fn print(&self, answers: &Answers) -> Result<(), Failure> {
        let newest = nodes(answers).map(|status| status.last_log_index).max();
        let widths = Widths::new(answers, newest);
        let Widths { index: width, lag: lag_width } = widths;
        if !self.json {
            print_line(format_args!(
                "{:<4}{:<12}{:>6}{:>8}{:>width$}{:>width$}{:>lag_width$}  url",
                "id", "role", "term", "leader", "commit", "applied", "lag"
            ))?;
        }
        for (url, answer) in answers {
            match answer {
                Ok(Answer::Node(status, versions, space)) if self.json => {
                    let mut line = serde_json::to_value(status).map_err(Failure::new)?;
                    line["url"] = json!(url);
                    line["lag"] = json!(lag(status, newest));
                    if let Some(VersionsReply { versions, holds_version, release, timers, .. }) = versions {
                        line["timers"] = json!(timers);
                        line["release"] = json!(release);
                        (line["versions"], line["holds_version"]) = (json!(versions), json!(holds_version));
                    }
                    space.iter().for_each(|space| line["space"] = json!(space));
                    print_line(line)?;
                }
                Ok(Answer::Node(status, ..)) => {
                    print_line(format_args!("{}{url}{}", row(status, newest, widths), warning(status)))?;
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

/// The nodes that have answered.
fn nodes(answers: &Answers) -> impl Iterator<Item = &StatusReply> {
    answers.iter().filter_map(|(_, answer)| match answer {
        Ok(Answer::Node(status, ..)) => Some(&**status),
        Ok(Answer::Memory) | Err(_) => None,
    })
}

/// The node that leads in the latest term, if it has answered.
fn leader(answers: &Answers) -> Option<(&StatusReply, Option<&SpaceReply>)> {
    let leaders = answers.iter().filter_map(|(_, answer)| match answer {
        Ok(Answer::Node(status, _, space)) if status.leader == Some(status.id) => Some((&**status, space.as_ref())),
        Ok(Answer::Node(..) | Answer::Memory) | Err(_) => None,
    });
    leaders.max_by_key(|(status, _)| status.term)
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

async fn ask(client: RpcClient) -> Result<Answer, RpcError> {
    let stub = RsmStub::new(client.clone());
    match stub.status().await {
        Ok(status) => {
            let (versions, space) = tokio::join!(stub.versions(), stub.space());
            Ok(Answer::Node(Box::new(status), versions.ok(), space.ok()))
        }
        Err(error) if error.code() == Code::Unimplemented => {
            if let Some((method, arguments)) = application().extras.probe {
                client.forward(Call::new(method, arguments)).await?;
            }
            Ok(Answer::Memory)
        }
        Err(error) => Err(error),
    }
}

/// The versions of the cluster, and what keeps it from raising them.
fn versions(answers: &Answers) -> Option<String> {
    let nodes = answers.iter().filter_map(|(_, answer)| match answer {
        Ok(Answer::Node(status, versions, _)) => Some((status, versions.as_ref())),
        Ok(Answer::Memory) | Err(_) => None,
    });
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
fn lag(status: &StatusReply, newest: Option<u64>) -> u64 {
    newest.unwrap_or(0).saturating_sub(status.applied_index)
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
    fn new(answers: &Answers, newest: Option<u64>) -> Self {
        let width = |number: Option<u64>| number.unwrap_or(0).to_string().len() + 1;
        Self { index: width(newest).max(10), lag: width(nodes(answers).map(|it| lag(it, newest)).max()).max(6) }
    }

    /// The width of all columns before the URL.
    fn row(self) -> usize {
        30 + 2 * self.index + self.lag
    }
}

fn row(status: &StatusReply, newest: Option<u64>, Widths { index: width, lag: lag_width }: Widths) -> String {
    let role = format!("{:?}", status.role).to_lowercase();
    let leader = status.leader.map_or("-".to_owned(), |leader| leader.to_string());
    format!(
        "{:<4}{role:<12}{:>6}{leader:>8}{:>width$}{:>width$}{:>lag_width$}  ",
        status.id,
        status.term,
        status.commit_index,
        status.applied_index,
        lag(status, newest)
    )
}
