//! A node whose worker, commands and queries block their thread for as long as a caller says.

use std::process::ExitCode;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use traitwire::RpcResult;
use traitwire_raft::replicated::Task;

#[traitwire::service(prefix = "printer", replicated)]
trait Printer {
    /// Starts a task for each page, which blocks for `seconds`.
    fn print(&mut self, cx: &PrinterContext, pages: u8, seconds: u8);

    /// Starts a task of another method, which does not block.
    fn ring(&mut self, cx: &PrinterContext);

    /// The errors of the tasks that have ended, or `done`.
    fn outcomes(&self) -> Vec<String>;

    /// Blocks the thread of every node.
    fn jam(&mut self, seconds: u8);

    /// Blocks the thread of the leader.
    fn inspect(&self, seconds: u8);

    #[rpc(task, attempts = 1, timeout = "1s", then = rendered)]
    async fn render(seconds: u8) -> RpcResult<()>;
    fn rendered(&mut self, seconds: u8, outcome: RpcResult<()>);

    #[rpc(task, then = rung)]
    async fn bell() -> RpcResult<()>;
    fn rung(&mut self, outcome: RpcResult<()>);
}

#[derive(Default, Serialize, Deserialize)]
struct Tray {
    outcomes: Vec<String>,
}

impl Printer for Tray {
    fn print(&mut self, cx: &PrinterContext, pages: u8, seconds: u8) {
        for page in 0..pages {
            cx.task(page).render(seconds);
        }
    }

    fn ring(&mut self, cx: &PrinterContext) {
        cx.task("bell").bell();
    }

    fn outcomes(&self) -> Vec<String> {
        self.outcomes.clone()
    }

    fn jam(&mut self, seconds: u8) {
        self.inspect(seconds);
    }

    fn inspect(&self, seconds: u8) {
        std::thread::sleep(Duration::from_secs(seconds.into()));
    }

    fn rendered(&mut self, _seconds: u8, outcome: RpcResult<()>) {
        self.rung(outcome);
    }

    fn rung(&mut self, outcome: RpcResult<()>) {
        self.outcomes.push(outcome.map_or_else(|error| error.to_string(), |()| "done".to_owned()));
    }
}

struct Press;

impl PrinterTasks for Press {
    async fn render(&self, _: &Task, seconds: u8) -> RpcResult<()> {
        std::thread::sleep(Duration::from_secs(seconds.into()));
        Ok(())
    }

    async fn bell(&self, _: &Task) -> RpcResult<()> {
        // This needs the timers of the worker's runtime.
        tokio::time::sleep(Duration::from_millis(1)).await;
        Ok(())
    }
}

fn main() -> ExitCode {
    PrinterReplica::program(Tray::default).tasks(|| Ok(Press)).run()
}
