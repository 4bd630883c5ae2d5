//! `traitwire status`: shows the state of each node.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use tokio::time::timeout;
use traitwire::{Code, RpcClient, RpcError};
use traitwire_kv::services::kv::KvStub;
use traitwire_kv::services::member::{MemberInfo, Members as _, MembersStub};
use traitwire_kv::services::rsm::{Agreement, Rsm, RsmStub, StateCheck, StatusReply, VersionInfo, VersionsReply};

use super::arguments::{Endpoints, seconds};
use super::failure::Failure;
use super::output::{note, print_line, readable};

/// The key to read from a server without a status, to see whether it serves. It need not exist.
const ANY_KEY: &str = "status";

/// Show the role and the progress of each node.
///
/// Shows the nodes of --endpoints and all other members of their cluster. A message behind the URL of a node means that
/// it needs attention. A server that keeps its keys in memory belongs to no cluster and has the role `memory`. A last
/// line, on standard error, has the version of each service. See also `traitwire member list`.
///
/// Exit codes: 0 all nodes answer, and one of them knows a leader; 1 a node does not answer, or none knows a leader; 2
/// wrong usage. With --json, each node is one line: its status, or `{"url","error":{"code","message"}}`. If none knows
/// a leader, the last line is `{"error":{"code":"no_leader","message"}}`.
#[derive(clap::Args)]
pub(super) struct Status {
    #[command(flatten)]
    endpoints: Endpoints,
    /// How long to wait for the answer of each node, such as 5, 0.5 or 500ms.
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = seconds)]
    timeout: Duration,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

/// The answer of a server.
enum Answer {
    /// A node, with its versions if its program has any.
    Node(Box<StatusReply>, Option<VersionsReply>),
    Memory,
}

/// The URLs of servers, and their answers.
type Answers = Vec<(String, Result<Answer, RpcError>)>;

impl Status {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        self.endpoints.refuse_etcd()?;
        let given: Vec<_> = self.endpoints.clients(None).collect();
        let mut answers = self.ask_all(given.clone()).await?;
        let others = self.other_members(&given, &answers).await;
        answers.extend(self.ask_all(others).await?);
        self.print(&answers)?;
        if let Some(versions) = versions(&answers).filter(|_| !self.json) {
            note(readable(&versions));
        }
        let clusters: BTreeSet<_> = nodes(&answers).filter_map(|status| status.cluster_id).collect();
        if clusters.len() > 1 {
            note("warning: these nodes belong to different clusters, and a client of all of them would mix their data");
        }
        let all_answered = answers.iter().all(|(_, answer)| answer.is_ok());
        let knows_leader = |answer: &Answer| match answer {
            Answer::Node(status, _) => status.leader.is_some(),
            Answer::Memory => true,
        };
        if !answers.iter().any(|(_, answer)| answer.as_ref().is_ok_and(knows_leader)) {
            return Err(Failure::new("no node knows a leader").with("code", "no_leader"));
        }
        Ok(u8::from(!all_answered))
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

    /// The members of the cluster that are not among the given servers.
    async fn other_members(&self, given: &[(String, RpcClient)], answers: &Answers) -> Vec<(String, RpcClient)> {
        let id = |answer: &Result<Answer, RpcError>| match answer {
            Ok(Answer::Node(status, _)) => Some(status.id),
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
            return others.map(|url| (url.clone(), self.endpoints.client(&url).build())).collect();
        }
        Vec::new()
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
                Ok(Answer::Node(status, versions)) if self.json => {
                    let mut line = serde_json::to_value(status).map_err(Failure::new)?;
                    line["url"] = json!(url);
                    line["lag"] = json!(lag(status, newest));
                    if let Some(VersionsReply { versions, holds_version, .. }) = versions {
                        (line["versions"], line["holds_version"]) = (json!(versions), json!(holds_version));
                    }
                    print_line(line)?;
                }
                Ok(Answer::Node(status, _)) => {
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
        Ok(Answer::Node(status, _)) => Some(&**status),
        Ok(Answer::Memory) | Err(_) => None,
    })
}

async fn ask(client: RpcClient) -> Result<Answer, RpcError> {
    let stub = RsmStub::new(client.clone());
    match stub.status().await {
        Ok(status) => Ok(Answer::Node(Box::new(status), stub.versions().await.ok())),
        Err(error) if error.code() == Code::Unimplemented => {
            KvStub::new(client).get(ANY_KEY).await?;
            Ok(Answer::Memory)
        }
        Err(error) => Err(error),
    }
}

/// The versions of the cluster, and what keeps it from raising them.
fn versions(answers: &Answers) -> Option<String> {
    let nodes = answers.iter().filter_map(|(_, answer)| match answer {
        Ok(Answer::Node(status, versions)) => Some((status, versions.as_ref())),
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
    Some(format!("versions: {}", furthest?.versions.iter().map(describe).collect::<Vec<_>>().join(", ")))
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
