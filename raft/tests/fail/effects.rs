//! Timers and events that are not declared.

use std::time::Duration;

use traitwire_raft::rsm::ApplyContext;

#[traitwire::service(replicated)]
trait Lots {
    fn open(&mut self, cx: &LotsContext) {
        cx.timer("lot").after(Duration::ZERO).close(1);
        cx.emit(true);
    }

    fn close(&mut self, cx: &ApplyContext, lot: u64) {
        cx.timer(lot).after(Duration::ZERO).remind();
    }

    #[rpc(timer)]
    fn remind(&mut self);
}

fn main() {}
