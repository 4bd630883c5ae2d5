//! What each caller may call, at a node whose cluster checks them.

use std::borrow::Cow;

use tokio::sync::watch;
use traitwire::http::Extensions;
use traitwire::log::Excerpt;
use traitwire::schema::node_services::{is_for_admins, is_for_nodes};
use traitwire::stream::{self, ItemSender, RpcStream};
use traitwire::{Bytes, Call, CallContext, ClientCertificate, Code, Layer, Next, RpcError, RpcResult};
use traitwire_raft_core::caller::{Caller, VIEWER};

use crate::program_name::program_name;
use crate::services::backup::BACKUP_SERVICE;

/// The caller that a certificate of the cluster names, or that a layer has recognized. Fails for a stranger.
pub(crate) fn known_caller<'a>(extensions: &'a Extensions, cluster: &str) -> RpcResult<Cow<'a, Caller>> {
    if let Some(caller) = Caller::from_extensions(extensions, cluster) {
        return Ok(caller);
    }
    let fault = match extensions.get::<ClientCertificate>() {
        Some(certificate) => format!("`{}` is not a caller of this cluster", Excerpt(&certificate.uris().join(", "))),
        None => "the caller has no certificate".to_owned(),
    };
    // The node's own certificate shows the name of its cluster to anybody.
    let message = format!(
        "{fault}: a certificate of the cluster `{cluster}` is needed, or a token if this node accepts them; see \
         `{program} cert` and `{program} token`",
        program = program_name()
    );
    Err(RpcError::new(Code::Unauthenticated, message))
}

fn may_call(caller: &Caller, method: &str) -> bool {
    match caller {
        Caller::Node(_) => true,
        Caller::Admin(_) => !is_for_nodes(method),
        Caller::Client(_) => !is_for_nodes(method) && !is_for_admins(method),
    }
}

/// Says which roles may make a call that a client may not make.
fn who_may_call(call: &Call, method: &str) -> &'static str {
    if is_for_nodes(method) {
        "only nodes may"
    } else if Viewer::check(call).is_ok() {
        "only admins may, and viewers"
    } else {
        "only admins may"
    }
}

/// An extension of a call whose token is that of a viewer.
#[derive(Clone, Copy)]
pub(crate) struct Viewer;

impl Viewer {
    /// The URI in the certificate of a viewer.
    #[cfg(feature = "cli")]
    pub(crate) fn uri(cluster: &str, name: &str) -> String {
        format!("spiffe://{cluster}/{VIEWER}/{name}")
    }

    /// Whether the caller is a viewer. As for its name, a layer that has recognized it overrides its certificate.
    fn has_sent(call: &Call, cluster: &str) -> bool {
        if call.extensions.get::<Caller>().is_some() {
            return call.extensions.get::<Self>().is_some();
        }
        let names_viewer = |uri: &String| {
            let role = uri.strip_prefix("spiffe://").and_then(|rest| rest.strip_prefix(cluster)?.strip_prefix('/'));
            role.is_some_and(|role| role.starts_with(VIEWER))
        };
        call.extensions
            .get::<ClientCertificate>()
            .is_some_and(|certificate| certificate.uris().iter().any(names_viewer))
    }

    /// Refuses every method that is not known to change nothing. So a new one is closed to viewers until it says that.
    pub(crate) fn check(call: &Call) -> RpcResult<()> {
        let method = call.descriptor.map_or(&*call.method, |method| method.name);
        // Those of backups keep a frozen state or a time in the node's memory.
        let only_looks = call.is_read_only() || BACKUP_SERVICE.method(method).is_some();
        if only_looks && !is_for_nodes(method) {
            return Ok(());
        }
        let message = format!("a viewer may only look, and not call `{}`", Excerpt(method));
        Err(RpcError::new(Code::PermissionDenied, message).not_executed())
    }
}

/// Refuses callers that are neither known nor have a certificate of the cluster, and calls that they may not make.
///
/// A layer outside this one can recognize callers in other ways, such as by a token: it leaves a [`Caller`] in the
/// extensions of the call. See [`HttpServer::outer_layer`](traitwire::HttpServer::outer_layer). The server of a node
/// must also admit such callers, by [`HttpServer::require_credentials`](traitwire::HttpServer::require_credentials).
#[derive(Debug)]
pub struct RequireCaller {
    cluster: String,
}

impl RequireCaller {
    /// A layer for a server of this cluster.
    pub fn new(cluster: impl Into<String>) -> Self {
        Self { cluster: cluster.into() }
    }

    /// Fails with `unauthenticated` if the caller is unknown, and with `permission_denied` if its role may not call the
    /// method.
    fn check(&self, call: &Call) -> RpcResult<()> {
        let caller = known_caller(&call.extensions, &self.cluster)?;
        if Viewer::has_sent(call, &self.cluster) {
            return Viewer::check(call);
        }
        // The path of a request may name a method by an alias.
        let method = call.descriptor.map_or(&*call.method, |method| method.name);
        if may_call(&caller, method) {
            return Ok(());
        }
        let message = format!("{caller} may not call `{method}`: {}", who_may_call(call, method));
        Err(RpcError::new(Code::PermissionDenied, message).not_executed())
    }
}

#[traitwire::async_trait]
impl Layer for RequireCaller {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        self.check(&call)?;
        next.run(call).await
    }

    /// Whether the caller sees the method of `call` in a list of MCP tools: only if it may call it. An unknown caller
    /// is refused the whole list.
    fn lists_tool(&self, call: &mut Call) -> RpcResult<bool> {
        match self.check(call) {
            Err(error) if error.code() == Code::PermissionDenied => Ok(false),
            Err(error) => Err(error),
            Ok(()) => Ok(true),
        }
    }

    fn sees_wrapped_calls(&self) -> bool {
        false
    }
}

/// An extension of a call that ends its stream when the permissions of the caller change. The layer that has checked
/// them drops the sender then.
#[derive(Clone, Debug)]
pub struct WatchPermit(pub watch::Receiver<()>);

impl WatchPermit {
    /// A stream of the items that `produce` sends, as from [`stream::generate`]. If the current call has a permit, the
    /// stream fails with `unavailable` once that is revoked.
    pub fn generate<T, F>(produce: impl FnOnce(ItemSender<T>) -> F) -> RpcStream<T>
    where
        T: Send + 'static,
        F: Future<Output = RpcResult<()>> + Send + 'static,
    {
        match CallContext::extension::<Self>() {
            Some(permit) => stream::generate(move |items| permit.run(produce(items))),
            None => stream::generate(produce),
        }
    }

    /// Runs the producer of a stream until it ends or the permit is revoked.
    async fn run(mut self, producer: impl Future<Output = RpcResult<()>>) -> RpcResult<()> {
        tokio::select! {
            biased;
            // A stub reconnects after `unavailable`, and continues if it still has the permissions.
            _ = self.0.changed() => Err(RpcError::unavailable("the permissions of the caller have changed")),
            ended = producer => ended,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The code with which a call is refused.
    fn refusal(uri: Option<&str>, method: &'static str) -> Option<Code> {
        let mut call = Call::new(method, "{}");
        if let Some(uri) = uri {
            call.set_extension(ClientCertificate::new(vec!["https://example.com".to_owned(), uri.to_owned()]));
        }
        RequireCaller::new("c").check(&call).err().map(|error| error.code())
    }

    #[test]
    fn callers_may_call_what_their_role_allows() {
        let methods = ["get", "rsm.submit", "member.list", "member.remove", "backup.read", "raft.request_vote"];
        for (uri, allowed) in [("spiffe://c/node/1", 6), ("spiffe://c/admin/ada", 5), ("spiffe://c/client/ada", 3)] {
            for (place, method) in methods.into_iter().enumerate() {
                let expected = (place >= allowed).then_some(Code::PermissionDenied);
                assert_eq!(refusal(Some(uri), method), expected, "{uri} calls {method}");
            }
        }
        for method in ["rsm.retry_timers", "rsm.reset_date", "rsm.drop_keys", "rsm.key_holders", "rsm.pause"] {
            let refusals = ["spiffe://c/admin/ada", "spiffe://c/client/ada"].map(|uri| refusal(Some(uri), method));
            assert_eq!(refusals, [None, Some(Code::PermissionDenied)]);
        }
        assert_eq!(refusal(Some("spiffe://c/admin/ada"), "rsm.probe"), Some(Code::PermissionDenied));
        // Only whole names of services count.
        assert_eq!(refusal(Some("spiffe://c/client/ada"), "members"), None);
    }

    /// A new method is open to clients until `is_for_admins` or `is_for_nodes` names it.
    #[test]
    fn clients_may_call_only_these_methods_of_the_state_machine() {
        let client = Caller::Client("ada".to_owned());
        let names = crate::services::rsm::RSM_SERVICE.methods.iter().map(|method| method.name);
        let open = names.filter(|name| may_call(&client, name)).map(|name| name.trim_start_matches("rsm."));
        let expected = "open_session submit query submit_batch query_batch read_index status versions overview";
        assert_eq!(Vec::from_iter(open).join(" "), expected);
    }

    #[test]
    fn a_layer_can_recognize_callers() {
        let mut call = Call::new("member.remove", "{}");
        call.set_extension(ClientCertificate::new(vec!["spiffe://c/admin/ada".to_owned()]));
        assert_eq!(RequireCaller::new("c").check(&call), Ok(()));
        call.set_extension(Caller::Client("ada".to_owned()));
        assert_eq!(RequireCaller::new("c").check(&call).unwrap_err().code(), Code::PermissionDenied);
    }

    #[test]
    fn other_certificates_do_not_count() {
        for uri in ["spiffe://d/node/1", "spiffe://cc/node/1", "spiffe://c/node/x", "spiffe://c/root/ada", "c/node/1"] {
            assert_eq!(refusal(Some(uri), "get"), Some(Code::Unauthenticated), "{uri}");
        }
        assert_eq!(refusal(None, "get"), Some(Code::Unauthenticated));
    }
}
