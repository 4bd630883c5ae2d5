//! `member`: lists and changes the members of a cluster.

mod calls;
mod wait;

use std::time::Duration;

use serde_json::json;
use traitwire::cli::arguments::HidingPassword;
use traitwire::log::Excerpt;

use self::calls::{Calls, REFUSED, failure};
use self::wait::{Awaited, Wait};
use super::arguments::{Endpoints, seconds, server_url};
use super::columns::{self, Left, Right};
use super::failure::Failure;
use super::node_order::Wanted;
use super::output::print_line;
use super::signals::Signals;
use crate::program_name::program_name;
use crate::services::member::{
    AddMemberArgs, ChangeStep, MemberChange, MemberErr, MemberIdArgs, MemberInfo, MemberList, MemberRole, Members as _,
    MembersStub, ReplaceMemberArgs, TransferArgs, TransferReply,
};
use crate::services::raft::{Goal, NodeId};

/// List the members of a cluster, and change them while it runs.
///
/// The cluster stays available during a change: a new node first copies the log, and votes once it has caught up.
/// Changes are made one at a time. The nodes of --endpoints need not include the leader.
///
/// Exit codes: 0 done; 1 no answer; 2 wrong usage; 3 refused, and nothing has changed; 5 the change may or may not take
/// effect: see `member list`. With --json, a failure is an object `{"error":{"code","message"}}` on standard output.
/// Some codes add fields, such as `missing` for the members that cannot be reached.
#[derive(clap::Subcommand)]
pub(super) enum Member {
    /// List the members of the cluster.
    ///
    /// Shows for each member its role, how many log entries it is behind, and whether the leader can reach it.
    ///
    /// Exit codes: 0 done; 1 no answer, or no leader is known; 2 wrong usage. With --json, the output is an object, or
    /// `{"error":{"code","message"}}` after a failure.
    List {
        #[command(flatten)]
        options: Options,
    },
    /// Add a node.
    ///
    /// Start the node first, with an empty data directory and `traitwire serve --join URL`, where URL is that of any
    /// member. The node becomes a learner, which copies the log, and votes once it has caught up. The command waits for
    /// that. If it is interrupted, the change continues, and the same command waits for it again. To cancel the change,
    /// remove the node.
    ///
    /// Exit codes: 0 the node votes, or is a learner with --learner; 1 no answer, or not done in time; 2 wrong usage; 3
    /// refused, and nothing has changed; 5 the change may or may not take effect.
    Add {
        /// The URL at which the other nodes reach the new node.
        #[arg(value_parser = HidingPassword(server_url))]
        url: String,
        /// Keep the node a learner, which copies the log but does not vote. `member promote` makes it a voter later.
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Make a learner a voter.
    ///
    /// The node votes once it has caught up. The command waits for that.
    ///
    /// Exit codes: 0 the node votes; 1 no answer, or not done in time; 2 wrong usage; 3 refused, and nothing has
    /// changed; 5 the change may or may not take effect.
    Promote {
        /// The id of the learner.
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: NodeId,
        #[command(flatten)]
        options: Options,
    },
    /// Remove a member, alive or dead.
    ///
    /// The change is refused if less than a quorum of the remaining voters can be reached. Afterwards, stop the
    /// removed node and delete its data directory. A new node may then use its id.
    ///
    /// Exit codes: 0 the member has left; 1 no answer; 2 wrong usage; 3 refused, and nothing has changed; 5 the change
    /// may or may not take effect.
    Remove {
        /// The id of the member.
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: NodeId,
        #[command(flatten)]
        options: Options,
    },
    /// Replace a voter, alive or dead, with a new node.
    ///
    /// Start the new node first, as for `member add`. It takes over the vote of the old node in a single step once it
    /// has caught up. The command waits for that.
    ///
    /// Exit codes: 0 the new node votes and the old one has left; 1 no answer, or not done in time; 2 wrong usage; 3
    /// refused, and nothing has changed; 5 the change may or may not take effect.
    Replace {
        /// The id of the member that leaves.
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: NodeId,
        /// The URL at which the other nodes reach the new node.
        #[arg(value_parser = HidingPassword(server_url))]
        url: String,
        #[command(flatten)]
        options: Options,
    },
    /// Hand the leadership to another voter, as before work on the leader's machine.
    ///
    /// Exit codes: 0 the node leads; 1 no answer; 2 wrong usage; 3 another node leads; 5 the answer was lost: see
    /// `member list`. With --json, the output is `{"leader"}`.
    Transfer {
        /// The id of the new leader. By default, the leader chooses one that is up to date.
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: Option<NodeId>,
        #[command(flatten)]
        options: Options,
    },
}

#[derive(clap::Args)]
pub(super) struct Options {
    #[command(flatten)]
    endpoints: Endpoints,
    /// How long to wait, such as 5, 0.5 or 500ms. A change continues if the wait ends early.
    #[arg(long, value_name = "SECONDS", default_value = "300", value_parser = seconds)]
    timeout: Duration,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Member {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        match self {
            Self::List { options } => options.list().await,
            Self::Add { url, learner, options } => {
                let args = AddMemberArgs { url, learner };
                let add = |stub: MembersStub| {
                    let args = args.clone();
                    async move { stub.add(args).await }
                };
                let awaited = if learner { Awaited::Member } else { Awaited::Voter };
                options.change(add, awaited).await
            }
            Self::Promote { id, options } => {
                let promote = |stub: MembersStub| async move { stub.promote(MemberIdArgs { id }).await };
                options.change(promote, Awaited::Voter).await
            }
            Self::Remove { id, options } => options.remove(id).await,
            Self::Transfer { id, options } => options.transfer(id).await,
            Self::Replace { id, url, options } => {
                let args = ReplaceMemberArgs { id, url };
                let replace = |stub: MembersStub| {
                    let args = args.clone();
                    async move { stub.replace(args).await }
                };
                options.change(replace, Awaited::Replaced(id)).await
            }
        }
    }
}

impl Options {
    /// Prints the members. Fails after that if no leader is known.
    async fn list(&self) -> Result<u8, Failure> {
        let list = self.calls().await?.list().await.map_err(|error| match error {
            // A list changes nothing, whether it was answered or not.
            MemberErr::NoAnswer { message, cause, .. } => {
                failure(MemberErr::NoAnswer { message, submitted: false, cause })
            }
            error => failure(error),
        })?;
        if self.json {
            print_line(serde_json::to_string(&list).map_err(Failure::new)?)?;
        } else {
            print_list(&list)?;
        }
        match list.leader {
            Some(_) => Ok(0),
            None => Err(Failure::new("no leader is known: a quorum of the voters may be down or out of reach")
                .with("code", "no_leader")),
        }
    }

    /// Makes a change, waits until it is complete, and prints the member. A signal ends the wait, but not the change.
    async fn change<F>(&self, change: impl Fn(MembersStub) -> F, awaited: Awaited) -> Result<u8, Failure>
    where
        F: Future<Output = Result<crate::services::member::MemberReply, MemberErr>>,
    {
        let mut calls = self.calls().await?;
        let reply = calls.call(change).await.map_err(failure)?;
        let mut signals = Signals::new().map_err(Failure::new)?;
        tokio::select! {
            member = Wait::new(reply.id, awaited, self.timeout).run(&mut calls) => self.report(&member?, reply.index),
            signal = signals.next() => Err(Failure::with_code(
                signal.exit_code(),
                format_args!(
                    "interrupted: the change goes on, and the same command waits for it again. `{} member remove \
                     {}` cancels it",
                    program_name(),
                    reply.id
                ),
            )),
        }
    }

    async fn remove(&self, id: NodeId) -> Result<u8, Failure> {
        let mut calls = self.calls().await?;
        // `call` tries one node after another, and repeats a request that gets no answer.
        let removed = calls.call(|stub| async move { stub.remove(MemberIdArgs { id }).await }).await;
        let index = match removed {
            Ok(reply) => reply.index,
            // An earlier attempt has removed the member, and its answer was lost. So the index is unknown.
            Err(MemberErr::NoMember { .. }) if calls.may_have_acted() => 0,
            Err(error) => return Err(failure(error)),
        };
        if self.json {
            print_line(json!({ "id": id, "removed": true, "index": index }))?;
        } else {
            print_line(format_args!("node {id} has left the cluster: stop it and delete its data directory"))?;
        }
        Ok(0)
    }

    /// Hands the leadership to node `id`, or to one that the leader chooses, and prints who leads afterwards.
    async fn transfer(&self, id: Option<NodeId>) -> Result<u8, Failure> {
        let mut calls = self.calls().await?;
        let transferred = calls.call(|stub| async move { stub.transfer(TransferArgs::to(id)).await }).await;
        let TransferReply { leader, refusal, .. } = transferred.map_err(failure)?;
        if let Some(refusal) = refusal {
            let refused = Failure::with_code(REFUSED, format_args!("node {leader} leads: {refusal}"));
            return Err(refused.with("code", "not_transferred").with("leader", leader));
        }
        if self.json {
            print_line(json!({ "leader": leader }))?;
        } else {
            print_line(format_args!("node {leader} leads"))?;
        }
        Ok(0)
    }

    /// Prints the member after a complete change. `index` is that of the change in the log.
    fn report(&self, member: &MemberInfo, index: u64) -> Result<u8, Failure> {
        if self.json {
            let mut line = serde_json::to_value(member).map_err(Failure::new)?;
            line["index"] = json!(index);
            print_line(line)?;
        } else {
            let what = match member.role {
                MemberRole::Leader | MemberRole::Voter => "votes",
                MemberRole::Learner | MemberRole::Outgoing => "is a learner",
            };
            print_line(format_args!("node {} {what}", member.id))?;
        }
        Ok(0)
    }

    /// Prepares the calls to the nodes of `--endpoints`. Fails if those belong to several clusters.
    async fn calls(&self) -> Result<Calls, Failure> {
        Ok(Calls::new(&self.endpoints.find(Wanted::Any).await?, self.timeout))
    }
}

fn print_list(list: &MemberList) -> Result<(), Failure> {
    // A node that waits to become a member does not know the cluster's id.
    let cluster_id = list.cluster_id.map_or_else(String::new, |id| format!(" {id}"));
    print_line(format_args!("cluster {}{cluster_id}", Excerpt(&list.cluster)))?;
    let header = [
        ("id", Left),
        ("role", Left),
        ("goal", Left),
        ("behind", Right),
        ("reachable", Left),
        ("incarnation", Left),
        ("url", Left),
    ];
    for line in columns::lines(&header, list.members.iter().map(cells)) {
        print_line(line)?;
    }
    if let Some(change) = list.in_progress {
        print_line(describe(change))?;
    }
    Ok(())
}

fn cells(member: &MemberInfo) -> [String; 7] {
    let goal = match member.goal {
        None => "-".to_owned(),
        Some(Goal::Learn) => "learn".to_owned(),
        Some(Goal::Vote) => "vote".to_owned(),
        Some(Goal::Replace(id)) => format!("replace {id}"),
    };
    let reachable = match member.reachable {
        Some(true) => "yes",
        Some(false) => "no",
        None => "-",
    };
    [
        member.id.to_string(),
        role(member.role).to_owned(),
        goal,
        member.behind.map_or_else(|| "-".to_owned(), |behind| behind.to_string()),
        reachable.to_owned(),
        member.incarnation.map_or_else(|| "-".to_owned(), |id| id.to_string()),
        Excerpt(member.url.as_deref().unwrap_or("-")).to_string(),
    ]
}

fn role(role: MemberRole) -> &'static str {
    match role {
        MemberRole::Leader => "leader",
        MemberRole::Voter => "voter",
        MemberRole::Learner => "learner",
        MemberRole::Outgoing => "outgoing",
    }
}

fn describe(change: MemberChange) -> String {
    let about = change.id.map_or_else(String::new, |id| format!(" of node {id}"));
    let how_far = match change.step {
        ChangeStep::Committing => "it is not committed yet",
        ChangeStep::CatchingUp => "the node is catching up",
        ChangeStep::Joint => "the voters are changing",
    };
    format!("a change{about} is in progress: {how_far}")
}
