//! `traitwire bench`: measures the cost of a call, compared with the same service written by hand, and the throughput
//! of the key-value store. Client and servers are separate processes, as in production.

#[allow(unreachable_pub, reason = "the test kit compiles this file too, and exports it")]
mod closed_loop;
mod echo;
#[allow(unreachable_pub, reason = "the test kit compiles this file too, and exports it")]
mod histogram;
mod kv;
mod load;
mod process;

use self::echo::Case;
use self::load::Load;
use self::process::Server;
use super::failure::Failure;

/// Measure the speed of calls and of the key-value store.
///
/// Exit codes: 0 done; 1 a server cannot be started or reached; 2 wrong usage.
#[derive(clap::Subcommand)]
pub(super) enum Bench {
    Rpc(Rpc),
    Kv(kv::Kv),
    /// Serve the echo service; started by `bench rpc`.
    #[command(hide = true)]
    Server {
        /// The implementation.
        case: Case,
    },
}

/// Compare calls through generated code with the same calls written by hand with axum and reqwest.
///
/// Each call echoes 100 bytes. Server and client are separate processes.
///
/// Exit codes: 0 done; 1 a server cannot be started; 2 wrong usage.
#[derive(clap::Args)]
pub(super) struct Rpc {
    #[command(flatten)]
    load: Load,
}

impl Bench {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        match self {
            Self::Rpc(rpc) => rpc.run().await,
            Self::Kv(kv) => kv.run().await,
            Self::Server { case } => echo::serve(case).await.map_err(Failure::new).map(|()| 0),
        }
    }
}

impl Rpc {
    async fn run(self) -> Result<u8, Failure> {
        let cases = [Case::Traitwire, Case::Handwritten].map(|case| (case.name(), case));
        let time = self.load.time();
        // One round starts a new server process, calls it for `time`, and kills it.
        let round = async |case: Case, concurrency| {
            let server = Server::start(&["bench", "server", case.name()]).await?;
            let client = echo::Client::new(case, &server.urls()[0]).map_err(Failure::new)?;
            load::run(echo::workers(&client, concurrency), Some(&server), time).await
        };
        self.load.measure(&cases, round).await
    }
}
