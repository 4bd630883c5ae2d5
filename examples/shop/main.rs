//! A shop that charges each order once, whatever happens to its nodes and to its payment provider.
//!
//! `cargo run --example shop -- provider` starts a stand-in for the provider, and
//! `cargo run --example shop -- cluster --provider http://127.0.0.1:7300` three nodes.

pub(crate) mod provider;
pub(crate) mod service;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use traitwire::RpcResult;
use traitwire_raft::cli::{Failure, setting};
use traitwire_raft::replicated::Task;

use self::provider::{ChargeError, Payment, Provider, ProviderServer, ProviderStub, StandIn};
use self::service::{Books, ShopReplica, ShopTasks};

/// Has what the state must not have: connections and secrets.
struct Worker {
    provider: ProviderStub,
}

impl Worker {
    fn from_settings() -> Result<Self, Failure> {
        let url = setting("provider").ok_or_else(|| Failure::usage("give the URL of the provider with --provider"))?;
        Ok(Self { provider: ProviderStub::connect(url) })
    }
}

impl ShopTasks for Worker {
    async fn charge(&self, task: &Task, _id: String, customer: String, cents: u64) -> Result<Payment, ChargeError> {
        self.provider.charge(task.key().to_owned(), customer, cents).await
    }

    async fn settle(&self, task: &Task, _id: String) -> RpcResult<Option<Payment>> {
        self.provider.settle(task.key().to_owned()).await
    }

    async fn send_receipt(&self, task: &Task, customer: String, text: String) -> RpcResult<()> {
        self.provider.mail(task.key().to_owned(), customer, text).await
    }
}

#[derive(clap::Subcommand)]
enum Command {
    /// Run a stand-in for the payment provider.
    Provider {
        /// The address to listen on.
        #[arg(long, default_value = "127.0.0.1:7300")]
        listen: String,
    },
}

async fn run_provider(Command::Provider { listen }: Command) -> Result<u8, Failure> {
    let listener = tokio::net::TcpListener::bind(listen).await.map_err(Failure::new)?;
    let server = ProviderServer::new(StandIn::default());
    traitwire::serve(listener, server, std::future::pending()).await.map_err(Failure::new)?;
    Ok(0)
}

fn main() -> ExitCode {
    ShopReplica::program(Books::default)
        .setting("provider", "The URL of the payment provider")
        .tasks(Worker::from_settings)
        .commands(run_provider)
        .run()
}
