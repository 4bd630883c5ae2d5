//! What the store adds to the commands of a node, and other applications do not need. Nothing here is part of the API.
#![allow(missing_debug_implementations)]

use std::io::{self, Read};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use traitwire::{Bytes, Call, HttpServer, RpcResult, ServiceDescriptor};

use crate::node::{DynNode, Node};
use crate::rsm::{NodeConfig, OpenError, RawStateMachine};
use crate::url::InvalidUrl;
use crate::{FatalError, RaftHandle};

/// Starts a node, or without a configuration a server that keeps its state in memory.
pub type Start = fn(Option<&NodeConfig>) -> Result<Started, OpenError>;

/// Checks the state in a snapshot, and counts its keys.
pub type CountKeys = fn(&mut dyn Read) -> io::Result<u64>;

/// Makes the permissions of a token from the prefixes that it may read, and those that it may write.
pub type MakeKeyPermissions = fn(Vec<String>, Vec<String>) -> Box<dyn KeyPermissions>;

#[derive(Default)]
pub struct Extras {
    pub start: Option<Start>,
    /// The services for `schema` and `version`, if those are more than the application's own.
    pub services: Option<Vec<&'static ServiceDescriptor>>,
    pub count_keys: Option<CountKeys>,
    pub key_permissions: Option<MakeKeyPermissions>,
    /// A method and its arguments, which show whether a server without a status serves.
    pub probe: Option<(&'static str, &'static str)>,
    pub foreign: Option<Foreign>,
    pub console: Option<Console>,
    /// Variables without an option, without their prefix.
    pub variables: &'static [&'static str],
    /// A command, the path and the arguments of a call, and the options of a token, for `cluster --secure` to show.
    pub examples: Option<[&'static str; 4]>,
}

/// The permissions of a token for keys.
#[traitwire::async_trait]
pub trait KeyPermissions: Send + Sync {
    /// Returns the arguments with which a call of this caller may go on.
    async fn check(&self, caller: &str, call: &Call) -> RpcResult<Bytes>;
}

/// Servers of another kind, which some commands of the application accept in `--endpoints`.
pub struct Foreign {
    /// What their URLs begin with, without `://`.
    pub scheme: &'static str,
    /// Checks such a URL. The error must not repeat a password.
    pub check: fn(&str) -> Result<(), InvalidUrl>,
    /// Continues the help of `--endpoints`.
    pub help: &'static str,
    /// What the other commands say.
    pub refusal: &'static str,
}

/// The pages of the console that an application has beside those of the cluster and the data.
#[derive(Clone, Copy)]
pub struct Console {
    /// Their elements and dialogs.
    pub html: &'static str,
    /// Runs after the shared scripts, and calls their `start` with the list of all pages.
    pub script: &'static str,
}

/// A server that is ready to listen.
pub struct Started {
    pub(super) server: HttpServer,
    pub(super) node: Option<RunningNode>,
}

pub(super) struct RunningNode {
    pub(super) raft: Arc<RaftHandle>,
    /// Waits until the cluster keeps its quorum without the node. Once this is awaited, the others know of the wish.
    pub(super) spared: Option<BoxFuture<'static, ()>>,
    /// Stops the node when it is awaited.
    pub(super) stop: BoxFuture<'static, ()>,
    /// Completes if the node fails.
    pub(super) failed: BoxFuture<'static, FatalError>,
}

impl Started {
    pub fn node<M: RawStateMachine>(node: &Node<M>, server: HttpServer) -> Self {
        Self::dyn_node(node.as_dyn(), server)
    }

    /// Pairs a server with its node, whatever the type of the state machine. It keeps what `serve` needs of the node:
    /// its Raft handle, and the futures of [`RunningNode`].
    pub(super) fn dyn_node(node: &Arc<DynNode>, server: HttpServer) -> Self {
        let node_to_spare = node.clone();
        let node_to_stop = node.clone();
        let node_to_watch = node.clone();
        let running = RunningNode {
            raft: node.rsm().raft().clone(),
            spared: Some(Box::pin(async move { node_to_spare.wait_until_spared().await })),
            stop: Box::pin(async move { node_to_stop.stop().await }),
            failed: Box::pin(async move { node_to_watch.failed().await }),
        };
        Self { server, node: Some(running) }
    }

    pub fn memory(server: HttpServer) -> Self {
        // This registers nothing, but turns the metrics on.
        Self { server: server.metrics(|_| {}), node: None }
    }
}
