//! Each mistake in a task is one error.

use traitwire::RpcResult;
use traitwire_raft::replicated::Task;
use traitwire_raft::rsm::ApplyContext;

#[traitwire::service(replicated)]
trait Shop {
    fn order(&mut self, cx: &ShopContext) {
        cx.task(1).charge(7);
        cx.task(1).mail("ada");
        cx.task(1).ship();
    }

    fn cancel(&mut self, cx: &ApplyContext) {
        cx.task(1).ship();
    }

    #[rpc(task, then = charged)]
    async fn charge(cents: u64) -> RpcResult<String>;

    fn charged(&mut self, cents: u64, outcome: RpcResult<u32>);

    #[rpc(task)]
    async fn mail(to: &str) -> RpcResult<()>;

    #[rpc(task)]
    async fn ship(&self) -> RpcResult<()>;
}

struct Worker;

impl ShopTasks for Worker {
    async fn charge(&self, _: &Task, _: u64) -> RpcResult<String> {
        Ok(String::new())
    }

    async fn mail(&self, _: &Task, _: &str) -> RpcResult<()> {
        Ok(())
    }

    async fn ship(&self, _: &Task) -> RpcResult<()> {
        Ok(())
    }
}

fn main() {}
