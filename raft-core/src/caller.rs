//! Who has sent a call, by its certificate or by what a layer has recognized.

use std::borrow::Cow;
use std::fmt;

use traitwire::http::Extensions;
use traitwire::{CallContext, ClientCertificate};

use crate::services::raft::NodeId;

/// The role of a viewer in the URI of its certificate.
pub const VIEWER: &str = "viewer";

/// The owner of a certificate of a cluster. A URI in the certificate names it, as SPIFFE does.
///
/// ```
/// use traitwire_raft_core::Caller;
///
/// assert_eq!(Caller::Node(3).uri("example"), "spiffe://example/node/3");
/// let ada = Caller::from_uri("spiffe://example/client/ada");
/// assert_eq!(ada, Some(("example", Caller::Client("ada".to_owned()))));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A node, which may call everything.
    Node(NodeId),
    /// An operator, who may call everything but `raft`.
    Admin(String),
    /// A client, which may neither change the members nor take a backup. A *viewer* counts as one too: it may take
    /// backups and read everything, and change nothing.
    Client(String),
}

impl Caller {
    /// The URI in the certificate of a caller of this cluster.
    pub fn uri(&self, cluster: &str) -> String {
        match self {
            Self::Node(id) => format!("spiffe://{cluster}/node/{id}"),
            Self::Admin(name) => format!("spiffe://{cluster}/admin/{name}"),
            Self::Client(name) => format!("spiffe://{cluster}/client/{name}"),
        }
    }

    /// The caller that a URI names, and the name of its cluster.
    pub fn from_uri(uri: &str) -> Option<(&str, Self)> {
        let (cluster, path) = uri.strip_prefix("spiffe://")?.split_once('/')?;
        let (role, name) = path.split_once('/')?;
        let caller = match role {
            "node" => Self::Node(name.parse().ok()?),
            "admin" => Self::Admin(name.to_owned()),
            "client" | VIEWER => Self::Client(name.to_owned()),
            _ => return None,
        };
        Some((cluster, caller))
    }

    /// The caller whom a layer has recognized, or else the owner of the certificate.
    #[doc(hidden)]
    pub fn from_extensions<'a>(extensions: &'a Extensions, cluster: &str) -> Option<Cow<'a, Self>> {
        if let Some(caller) = extensions.get::<Self>() {
            return Some(Cow::Borrowed(caller));
        }
        let uris = extensions.get::<ClientCertificate>()?.uris();
        let mut callers = uris.iter().filter_map(|uri| Self::from_uri(uri));
        callers.find(|(its_cluster, _)| *its_cluster == cluster).map(|(_, caller)| Cow::Owned(caller))
    }

    /// Whether a connection with these extensions belongs to a node of the cluster.
    #[doc(hidden)]
    pub fn is_node(extensions: &Extensions, cluster: &str) -> bool {
        matches!(Self::from_extensions(extensions, cluster).as_deref(), Some(Self::Node(_)))
    }

    /// The caller of the call that this task serves, if it has a certificate of this cluster or a layer has recognized
    /// it.
    pub fn current(cluster: &str) -> Option<Self> {
        Self::from_extensions(&CallContext::current()?.extensions, cluster).map(Cow::into_owned)
    }

    /// Whether the current caller may act as the node `id`. Nodes can share a certificate that names them all.
    pub(crate) fn is_current_node(cluster: &str, id: NodeId) -> bool {
        // `current` yields only the first name in a certificate. The others are searched below.
        let Some(Self::Node(first)) = Self::current(cluster) else { return false };
        if first == id {
            return true;
        }
        let Some(context) = CallContext::current() else { return false };
        let Some(certificate) = context.extensions.get::<ClientCertificate>() else { return false };
        certificate.uris().iter().any(|uri| Self::from_uri(uri) == Some((cluster, Self::Node(id))))
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "node {id}"),
            Self::Admin(name) => write!(f, "admin `{name}`"),
            Self::Client(name) => write!(f, "client `{name}`"),
        }
    }
}
