//! Several services on one server, generated and hand-written ones side by side.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use foldhash::fast::FixedState;
use futures_util::future::BoxFuture;
use traitwire_schema::{MethodDescriptor, ServiceDescriptor};

use crate::dispatch::{Server, to_wire, unknown_method};
use crate::error::{RpcError, RpcResult};

/// Combines several servers into one.
///
/// A call goes to the service that has its method, else to the hand-written server mounted at its prefix, else to the
/// fallback.
///
/// ```
/// use traitwire::{RpcClient, RpcResult, Services};
///
/// #[traitwire::service(prefix = "clock")]
/// trait Clock: Send + Sync {
///     #[rpc(read_only)]
///     async fn now(&self) -> RpcResult<u64>;
/// }
///
/// #[traitwire::service(prefix = "dice")]
/// trait Dice: Send + Sync {
///     async fn roll(&self) -> RpcResult<u8>;
/// }
///
/// struct Fixed;
///
/// #[traitwire::service]
/// impl Clock for Fixed {
///     async fn now(&self) -> RpcResult<u64> {
///         Ok(12)
///     }
/// }
///
/// #[traitwire::service]
/// impl Dice for Fixed {
///     async fn roll(&self) -> RpcResult<u8> {
///         Ok(4)
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> RpcResult<()> {
/// let services = Services::new().mount(ClockServer::new(Fixed)).mount(DiceServer::new(Fixed));
/// let client = RpcClient::in_process(services);
/// assert_eq!(ClockStub::new(client.clone()).now().await?, 12);
/// assert_eq!(DiceStub::new(client).roll().await?, 4);
/// # Ok(())
/// # }
/// ```
#[derive(Default)]
pub struct Services {
    methods: HashMap<&'static str, (Arc<dyn Server>, &'static MethodDescriptor), FixedState>,
    services: Vec<&'static ServiceDescriptor>,
    prefixes: Vec<(String, Arc<dyn Server>)>,
    fallback: Option<Arc<dyn Server>>,
}

impl Services {
    /// No services yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the server of an annotated trait.
    ///
    /// # Panics
    /// If another service has the same wire name, or if the server is hand-written and therefore names no services: add
    /// it with [`Services::mount_at`] or [`Services::fallback`].
    #[must_use]
    pub fn mount(mut self, server: impl Server + 'static) -> Self {
        let server: Arc<dyn Server> = Arc::new(server);
        let services = server.services();
        assert!(!services.is_empty(), "a hand-written server names no services: add it with `mount_at` or `fallback`");
        for service in services {
            for method in service.methods {
                for &name in std::iter::once(&method.name).chain(method.aliases) {
                    let taken = self.methods.insert(name, (Arc::clone(&server), method));
                    assert!(taken.is_none(), "two services have the wire name `{name}`: give one of them a `prefix`");
                }
            }
            self.services.push(service);
        }
        self
    }

    /// Adds a hand-written server for all method names that begin with `prefix` and a dot.
    #[must_use]
    pub fn mount_at(mut self, prefix: &str, server: impl Server + 'static) -> Self {
        self.prefixes.push((format!("{prefix}."), Arc::new(server)));
        self
    }

    /// Sets the hand-written server for all other method names.
    #[must_use]
    pub fn fallback(mut self, server: impl Server + 'static) -> Self {
        self.fallback = Some(Arc::new(server));
        self
    }

    /// The server for a method: the one that declares it, else the first with its prefix, else the fallback.
    fn find(&self, name: &str) -> RpcResult<&dyn Server> {
        if let Some((server, _)) = self.methods.get(name) {
            return Ok(server.as_ref());
        }
        if let Some((_, server)) = self.prefixes.iter().find(|(prefix, _)| name.starts_with(prefix)) {
            return Ok(server.as_ref());
        }
        self.fallback.as_deref().ok_or_else(|| unknown_method(&self.services, name))
    }
}

#[async_trait]
impl Server for Services {
    async fn dispatch(&self, name: &str, args: String) -> String {
        match self.find(name) {
            Ok(server) => server.dispatch(name, args).await,
            // `dispatch` can only return text, so the error is encoded as the reply.
            Err(error) => to_wire(Err::<String, RpcError>(error)),
        }
    }

    // Written without `async`, which would wrap the future of the service in one more.
    fn try_dispatch<'server, 'name, 'call>(
        &'server self,
        name: &'name str,
        args: Bytes,
    ) -> BoxFuture<'call, RpcResult<Bytes>>
    where
        'server: 'call,
        'name: 'call,
        Self: 'call,
    {
        match self.find(name) {
            Ok(server) => server.try_dispatch(name, args),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        self.methods.get(name).map(|(_, method)| *method)
    }

    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        self.services.clone()
    }
}

impl fmt::Debug for Services {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.services.iter().map(|service| service.name).collect();
        let prefixes: Vec<_> = self.prefixes.iter().map(|(prefix, _)| prefix).collect();
        f.debug_struct("Services")
            .field("services", &names)
            .field("prefixes", &prefixes)
            .field("has_fallback", &self.fallback.is_some())
            .finish()
    }
}
