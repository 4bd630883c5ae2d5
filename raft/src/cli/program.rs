//! The builder of a node's program.

use std::fmt;
use std::io::{self, Read};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use traitwire::http::HeaderValue;
use traitwire::{HttpServer, Layer, Limits, RpcResult, Server, Services};
use traitwire_schema::doc_comment::first_paragraph;

use super::application::{Application, Service};
use super::extras::{Extras, Started};
use super::manual::Manual;
use super::{Failure, ReadOwnCommand};
use crate::backup::{self, BackupError, Recovered};
use crate::replicated::{
    DynLocalServer, DynReplica, Leading, LeadingWork, LocalServer, Machine, Replica, Replicated, RunsTasksWith, Worker,
    worker_of,
};
use crate::rsm::machine::task::missing_worker;
use crate::rsm::{DynMachine, MachineType, NodeConfig, OpenError, program_versions};
use crate::services::rsm::VersionInfo;

/// A page of the application may run its own scripts and styles, and call its node.
const PAGE_POLICY: &str = "default-src 'self' 'unsafe-inline' data:; base-uri 'none'; frame-ancestors 'none'";

/// A program that runs the nodes of a replicated service, and has all commands for their operators: `serve`, `cluster`,
/// `status`, `member`, `state`, `call`, `schema`, `backup`, `restore`, `recover`, `log`, `replay`, `method`, `cert`,
/// `token`, `debug`, `generate` and `version`.
///
/// [`Replica::main`] is such a program without additions, and [`Replica::program`] begins one with them.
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
/// fn main() -> std::process::ExitCode {
///     CounterReplica::program(i64::default)
///         .version(env!("CARGO_PKG_VERSION"))
///         .while_leading(async |leading| CounterStub::new(leading.client()).add(1).await.map(drop))
///         .run()
/// }
/// ```
#[must_use = "a program does nothing until it runs"]
pub struct Program<R: Replicated> {
    name: Option<String>,
    application: Application,
    read_own: Option<ReadOwnCommand>,
    parts: Parts<R>,
}

/// What a node is made of.
struct Parts<R: Replicated> {
    /// Returns the state with which a new cluster begins.
    first: Box<dyn Fn() -> R::State>,
    additions: Additions,
}

/// What an application adds to its replicated services.
#[derive(Default)]
struct Additions {
    configure: Vec<Box<dyn FnOnce(NodeConfig) -> NodeConfig>>,
    beside: Vec<Arc<dyn Server>>,
    add_to_server: Vec<Box<dyn FnOnce(HttpServer) -> HttpServer>>,
    while_leading: Vec<LeadingWork>,
    make_worker: Option<Box<dyn FnOnce() -> Result<Worker, Failure>>>,
}

impl<R: Replicated> fmt::Debug for Program<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Program").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<R: Replicated> Replica<R> {
    /// Runs the command that the arguments of the process name: see [`Program`]. `first` returns the state with which a
    /// new cluster begins.
    pub fn main(first: impl Fn() -> R::State + 'static) -> ExitCode {
        Self::program(first).run()
    }

    /// Returns the program that `main` runs, so that you can add commands, tasks or services before you call `run`.
    /// `first` returns the state with which a new cluster begins.
    pub fn program(first: impl Fn() -> R::State + 'static) -> Program<R> {
        let services = R::services();
        let about = services.first().map(|service| first_paragraph(&service.description())).unwrap_or_default();
        // The names of these types reveal the crates of the application, whose lines belong in the log.
        let types = [std::any::type_name::<R>(), std::any::type_name_of_val(&first)];
        let crates = types.into_iter().flat_map(super::logging::crates_in).collect();
        let application = Application { about, crates, services, ..Application::default() };
        let parts = Parts { first: Box::new(first), additions: Additions::default() };
        Program { name: None, application, read_own: None, parts }
    }
}

impl<R: Replicated> Program<R> {
    /// Sets the name in the help, in the variables, and of a new cluster. By default it is that of the program's file.
    pub fn name(self, name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), ..self }
    }

    /// Sets the release that the program reports, such as `env!("CARGO_PKG_VERSION")`. By default it is Traitwire's.
    pub fn version(mut self, version: &'static str) -> Self {
        self.application.version = version;
        self
    }

    /// Sets the first line of the help. By default it is the first paragraph of the trait's doc comment.
    pub fn about(mut self, about: impl Into<String>) -> Self {
        self.application.about = about.into();
        self
    }

    /// Adds an option with a value to `serve` and `cluster`, with a variable like the others. Tasks and layers read it
    /// with [`setting`](super::setting). Commands of the service must not, since nodes may have different values.
    ///
    /// If a setting is called `threads`, `mcp`, `drop-field`, `idle-timeout` or `accept-changed-results`, the built-in
    /// option gets the prefix `node-`.
    pub fn setting(mut self, name: &'static str, help: &'static str) -> Self {
        self.application.settings.push((name, help));
        self
    }

    /// Changes the configuration of a node, after the options have made it.
    pub fn configure(mut self, configure: impl FnOnce(NodeConfig) -> NodeConfig + 'static) -> Self {
        self.parts.additions.configure.push(Box::new(configure));
        self
    }

    /// Changes the limits of the node's server, after its memory has sized them.
    pub fn limits(mut self, change: impl FnOnce(Limits) -> Limits + 'static) -> Self {
        self.parts.additions.add_to_server.push(Box::new(|server| server.change_limits(change)));
        self
    }

    /// Adds a layer. It runs after certificates and tokens were checked.
    pub fn layer(mut self, layer: impl Layer + 'static) -> Self {
        self.parts.additions.add_to_server.push(Box::new(|server| server.layer(layer)));
        self
    }

    /// Adds an ordinary service.
    pub fn beside(mut self, server: impl Server + 'static) -> Self {
        self.application.services.extend(server.services());
        self.parts.additions.beside.push(Arc::new(server));
        self
    }

    /// Answers `GET /{path}` with a web page, which may call the node. The console is at the empty path, and links
    /// to the page.
    pub fn page(mut self, path: &'static str, html: &'static str) -> Self {
        self.application.pages.push(path);
        let policy = HeaderValue::from_static(PAGE_POLICY);
        self.parts.additions.add_to_server.push(Box::new(move |server| server.page(path, html, policy)));
        self
    }

    /// Sets what runs the tasks of the service. Only `serve` calls `make`, which can read the
    /// [settings](Self::setting), so no other command needs the secrets of a provider. If it fails, the node does not
    /// start.
    pub fn tasks<W>(mut self, make: impl FnOnce() -> Result<W, Failure> + 'static) -> Self
    where
        R: RunsTasksWith<W>,
    {
        self.parts.additions.make_worker = Some(Box::new(|| make().map(worker_of::<R, W>)));
        self
    }

    /// Adds work for the leader that needs an order: see [`Replica::while_leading`].
    pub fn while_leading<F>(mut self, task: impl Fn(Leading) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = RpcResult<()>> + Send + 'static,
    {
        self.parts.additions.while_leading.push(Box::new(move |leading| Box::pin(task(leading))));
        self
    }

    /// Sets the commands of the application, which derive `Subcommand` of clap 4. `run` returns the exit code.
    ///
    /// Each of their options can also be set by an environment variable, like those of the built-in commands. Flatten
    /// [`Endpoints`](super::Endpoints) into a command to give it the options for connecting to a cluster.
    ///
    /// If one of them is called `state`, `log`, `replay`, `method` or `recover`, the built-in command gets the prefix
    /// `node-`.
    pub fn commands<C, F>(mut self, run: impl FnOnce(C) -> F + 'static) -> Self
    where
        C: clap::Subcommand + 'static,
        F: Future<Output = Result<u8, Failure>> + 'static,
    {
        self.application.add_commands = C::augment_subcommands;
        // This closure is called later, if the command line names one of these commands. It returns the future that
        // runs it.
        self.read_own = Some(Box::new(|matches| {
            let command = C::from_arg_matches(matches)?;
            Ok(Box::pin(async { run(command).await }))
        }));
        self
    }

    /// Sets the hooks with which the key-value store adapts the built-in commands. If `extras` lists services, they
    /// replace the application's list.
    #[doc(hidden)]
    pub fn extras(mut self, mut extras: Extras) -> Self {
        if let Some(services) = extras.services.take() {
            self.application.services = services;
        }
        self.application.extras = extras;
        self
    }

    /// Sets the groups and the examples of the store's commands.
    #[doc(hidden)]
    pub fn manual(mut self, manual: &'static Manual) -> Self {
        self.application.manual = Some(manual);
        self
    }

    /// Runs the command that the arguments of the process name, and returns its exit code. It starts a tokio runtime of
    /// its own.
    pub fn run(self) -> ExitCode {
        // This stores the application in a global, where all commands find it.
        self.application.install(self.name.unwrap_or_else(file_name));
        super::run(Box::new(self.parts), self.read_own)
    }

    /// The command line, for tests.
    #[doc(hidden)]
    pub fn into_command(self) -> clap::Command {
        self.application.install(self.name.unwrap_or_else(file_name));
        super::variables::command()
    }
}

/// The name of the binary's file. It is not taken from the arguments, so that a link does not rename the variables.
fn file_name() -> String {
    let path = std::env::current_exe().unwrap_or_default();
    path.file_stem().map_or_else(|| "node".to_owned(), |name| name.to_string_lossy().into_owned())
}

impl<R: Replicated> Service for Parts<R> {
    fn versions(&self) -> Vec<VersionInfo> {
        program_versions::<Machine<R>>()
    }

    fn start(self: Box<Self>, config: Option<NodeConfig>) -> Result<Started, Failure> {
        let Self { first, mut additions } = *self;
        let worker = additions.make_worker.take().map(|make| make()).transpose()?;
        if worker.is_none()
            && let Some(message) = missing_worker(&R::tasks(), "add `.tasks(..)` to the program")
        {
            return Err(Failure::new(message));
        }
        let open = |config: &NodeConfig| {
            let machine = Machine::<R>::new(first()).with_worker(worker.clone());
            Ok(Replica::open_machine(config, machine)?.as_dyn().clone())
        };
        let local = || LocalServer::<R>::local(first()).as_dyn().clone();
        additions.start(config, worker.as_ref(), &open, &local).map_err(Failure::new)
    }

    fn new_machine(&self) -> Box<dyn DynMachine> {
        Box::new(Machine::<R>::new((self.first)()))
    }

    fn recover(&self, data: &Path) -> Result<Recovered, BackupError> {
        backup::recover(data, Machine::<R>::new((self.first)()))
    }

    fn check_state(&self, state: &mut dyn Read) -> io::Result<crate::rsm::CheckedSnapshot> {
        MachineType::for_machine::<Machine<R>>().check_for(crate::rsm::Use::Inspect, state)
    }
}

impl Additions {
    /// Starts the service with the application's additions: changes to the configuration, ordinary services (`beside`),
    /// tasks for the leader, and changes to the HTTP server.
    ///
    /// With a `config`, `open` opens a node with its data. Without one, as for `--memory`, `local` makes a server that
    /// keeps its state in memory.
    fn start(
        self,
        mut config: Option<NodeConfig>,
        worker: Option<&Worker>,
        open: &dyn Fn(&NodeConfig) -> Result<DynReplica, OpenError>,
        local: &dyn Fn() -> DynLocalServer,
    ) -> Result<Started, OpenError> {
        let Self { configure, beside, add_to_server, while_leading, .. } = self;
        for change in configure {
            config = config.map(change);
        }
        // The key-value store starts its server itself, through `extras`.
        let mut started = match (super::application().extras.start, config) {
            (Some(start), config) => start(config.as_ref())?,
            (None, Some(config)) => {
                let mut replica = open(&config)?;
                for server in beside {
                    replica.add_beside(server);
                }
                for task in while_leading {
                    replica.while_leading(task);
                }
                Started::dyn_node(replica.node(), replica.server())
            }
            (None, None) => {
                let local = local();
                if let Some(worker) = worker {
                    local.set_worker(worker.clone());
                    tokio::spawn(local.run_timers());
                }
                for task in while_leading {
                    local.while_leading(task);
                }
                let mut services = Services::new().mount(local);
                for server in beside {
                    services = services.mount(server);
                }
                Started::memory(HttpServer::new(services))
            }
        };
        for add in add_to_server {
            started.server = add(started.server);
        }
        Ok(started)
    }
}
