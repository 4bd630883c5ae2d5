//! The rate of a call and the CPU time that servers spend on it, over several runs.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures_util::future::join_all;

use crate::callers::print;
use crate::common::wait::PATIENCE;

const WARM_UP: Duration = Duration::from_millis(500);

/// The figures of one run.
pub(crate) struct Cost {
    pub(crate) per_second: f64,
    pub(crate) cpu_us: f64,
}

/// Makes one call after another on each connection, for some time. `used` reads the CPU time of the servers.
pub(crate) async fn measure<C>(
    connections: &mut [C],
    time: Duration,
    used: impl Fn() -> Duration,
    call: impl AsyncFn(&mut C),
) -> Cost {
    call_for(WARM_UP, connections, &call).await;
    let used_before = used();
    let began = Instant::now();
    let calls = call_for(time, connections, &call).await;
    Cost {
        per_second: calls / began.elapsed().as_secs_f64(),
        cpu_us: (used() - used_before).as_secs_f64() * 1e6 / calls,
    }
}

/// Returns the number of calls. None is cut short, so the connections can be used again.
async fn call_for<C>(time: Duration, connections: &mut [C], call: &impl AsyncFn(&mut C)) -> f64 {
    let end = Instant::now() + time;
    let calls = Cell::new(0_u32);
    let callers = connections.iter_mut().map(async |connection| {
        while Instant::now() < end {
            call(connection).await;
            calls.set(calls.get() + 1);
        }
    });
    tokio::time::timeout(time + PATIENCE, join_all(callers)).await.expect("a call has no reply");
    calls.get().into()
}

/// The runs of several cases, in the order of their first run.
#[derive(Default)]
pub(crate) struct Runs(Vec<(String, Vec<f64>)>);

impl Runs {
    pub(crate) fn add(&mut self, case: String, figure: f64) {
        match self.0.iter_mut().find(|(known, _)| *known == case) {
            Some((_, figures)) => figures.push(figure),
            None => self.0.push((case, vec![figure])),
        }
    }

    pub(crate) fn add_cost(&mut self, case: &str, cost: &Cost) {
        self.add(format!("{case}, calls a second"), cost.per_second);
        self.add(format!("{case}, CPU time in µs"), cost.cpu_us);
    }

    pub(crate) fn print(self) {
        for (case, figures) in self.0 {
            print(&case, figures);
        }
    }
}
