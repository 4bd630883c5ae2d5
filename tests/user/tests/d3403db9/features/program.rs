//! FROZEN: never edit. The `main` functions of nodes. They read the arguments of the process, so they only compile
//! here: the example `jobs` runs one on the data of the release.
#![allow(dead_code)]

use std::process::ExitCode;
use std::time::Duration;

use traitwire::{Bytes, Call, Layer, Next, RpcResult};
use traitwire_raft::cli::{Endpoints, Failure, Program, setting};
use traitwire_raft::replicated::{Both, Leading, Replica};
use traitwire_raft::rsm::NodeConfig;

#[traitwire::service(prefix = "likes", replicated)]
trait Likes {
    fn like(&mut self) -> u64;
}

impl Likes for u64 {
    fn like(&mut self) -> u64 {
        *self += 1;
        *self
    }
}

#[traitwire::service(prefix = "names", replicated)]
trait Names {
    fn rename(&mut self, name: String) -> String;
}

impl Names for String {
    fn rename(&mut self, name: String) -> String {
        std::mem::replace(self, name)
    }
}

#[traitwire::service]
trait Greeter: Send + Sync {
    async fn greet(&self) -> RpcResult<String>;
}

struct Polite;

#[traitwire::service]
impl Greeter for Polite {
    async fn greet(&self) -> RpcResult<String> {
        Ok(setting("greeting").unwrap_or("hello").to_owned())
    }
}

#[traitwire::async_trait]
impl Layer for Polite {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        next.run(call).await
    }
}

#[derive(clap::Subcommand)]
enum Own {
    Like {
        #[command(flatten)]
        endpoints: Endpoints,
    },
}

async fn run_own(Own::Like { endpoints }: Own) -> Result<u8, Failure> {
    match LikesStub::new(endpoints.cluster()).like().await {
        Ok(0) => Err(Failure::new("nobody likes it")),
        Ok(_) => Ok(0),
        Err(error) => Err(Failure::rpc(&error)),
    }
}

async fn like_once(leading: Leading) -> RpcResult<()> {
    LikesStub::new(leading.client()).like().await.map(drop)
}

fn shortest() -> ExitCode {
    LikesReplica::main(u64::default)
}

fn two_services() -> ExitCode {
    // The function for the first state need not be `Send`.
    let name = std::rc::Rc::new("Ada".to_owned());
    Replica::<(LikesCalls<u64>, NamesCalls<String>)>::main(move || Both(0, name.to_string()))
}

fn with_every_addition() -> ExitCode {
    let program: Program<LikesCalls<u64>> = LikesReplica::program(u64::default);
    program
        .name("likes")
        .version("2.0.0")
        .about("Counts likes")
        .setting("greeting", "What the greeter says")
        .configure(|config: NodeConfig| config.election_timeout(Duration::from_secs(1)))
        .layer(Polite)
        .beside(GreeterServer::new(Polite))
        .page("likes", "<h1>Likes</h1>")
        .while_leading(like_once)
        .while_leading(async |leading| like_once(leading).await)
        .commands(run_own)
        .run()
}
