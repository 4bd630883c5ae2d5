//! What an operator sees of the tasks: their metrics, and when they are a problem.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use traitwire::prometheus_client::collector::Collector;
use traitwire::prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use traitwire::prometheus_client::metrics::MetricType;
use traitwire::prometheus_client::metrics::counter::ConstCounter;
use traitwire::prometheus_client::metrics::gauge::ConstGauge;

use crate::rsm::DynRsm;
use crate::rsm::machine::worker::{ATTEMPT_RESULTS, WorkedTask};

/// Tasks *pile up* once one has waited this long for a place.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The log does not show failures that are spread over many tasks, or threads that stay blocked. So the tasks of a
/// method also *keep failing* once all attempts of the leader have failed for this long.
const FAILING_TIME_MAX: Duration = Duration::from_secs(10);

/// The tasks of one method, at one moment.
#[derive(Default)]
struct Backlog {
    method: &'static str,
    pending: u64,
    failed: u64,
    troubled: u64,
    last_error: String,
    /// For how long the first task without a place has been due. It is 0 while the method is paused.
    wait: Duration,
}

impl Backlog {
    fn of(rsm: &DynRsm, worked: &WorkedTask) -> Self {
        let declared = &worked.declared;
        let method = declared.method.name;
        let now_ms = rsm.latest_time_ms();
        let mut backlog = rsm.effects().read_tasks(|tasks| {
            let Some(own) = tasks.of_method(method) else { return Self { method, ..Self::default() } };
            // Those before it may be in long attempts.
            let first_waiting = own.pending().nth(declared.concurrency as usize);
            Self {
                method,
                pending: own.pending().len() as u64,
                failed: own.failed,
                troubled: own.troubled,
                last_error: own.last_error.clone(),
                wait: Duration::from_millis(first_waiting.map_or(0, |task| now_ms.saturating_sub(task.begins_ms()))),
            }
        });
        if !backlog.wait.is_zero() && (rsm.is_paused(method) || rsm.waits_for_memory(declared)) {
            backlog.wait = Duration::ZERO;
        }
        if let Some(failures) = &*worked.failures.lock()
            && failures.time >= FAILING_TIME_MAX
            && backlog.problem().is_none()
            && rsm.raft().is_leader()
        {
            backlog.troubled = backlog.pending;
            backlog.last_error.clone_from(&failures.last_error);
        }
        backlog
    }

    /// What is most worth knowing, if anything is wrong.
    fn problem(&self) -> Option<String> {
        let Self { method, pending, failed, troubled, last_error, wait } = self;
        if *failed > 0 {
            return Some(format!(
                "tasks of `{method}` have failed ({failed}), such as with `{last_error}`: remove the cause, and run \
                 `debug retry-timers`"
            ));
        }
        if *troubled > 0 {
            return Some(format!(
                "tasks of `{method}` keep failing ({troubled}), such as with `{last_error}`: remove the cause before \
                 their attempts are used up, or pause the method"
            ));
        }
        if *wait >= WAIT_MAX {
            return Some(format!(
                "tasks of `{method}` pile up ({pending}), and have waited for {} s: check the provider, its `then` \
                 method and any rollout, or raise `concurrency`",
                wait.as_secs()
            ));
        }
        None
    }
}

fn backlogs(rsm: &DynRsm) -> Vec<Backlog> {
    let tasks = rsm.worker().map_or(&[][..], |worker| worker.tasks());
    tasks.iter().map(|task| Backlog::of(rsm, task)).collect()
}

/// The problem of a node with its tasks, if it has one.
pub(super) fn problem(rsm: &DynRsm) -> Option<String> {
    let problems: Vec<_> = backlogs(rsm).iter().filter_map(Backlog::problem).collect();
    if problems.is_empty() { None } else { Some(problems.join("; ")) }
}

/// The metrics of the tasks. A service without tasks has none.
pub(super) struct TaskMetrics(pub(super) Arc<DynRsm>);

impl fmt::Debug for TaskMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskMetrics").finish_non_exhaustive()
    }
}

impl Collector for TaskMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(worker) = self.0.worker() else { return Ok(()) };
        let backlogs = backlogs(&self.0);
        let mut gauge = |name: &str, help: &str, read: fn(&Backlog) -> f64| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for backlog in &backlogs {
                ConstGauge::new(read(backlog)).encode(family.encode_family(&[("method", backlog.method)])?)?;
            }
            Ok::<(), fmt::Error>(())
        };
        gauge("tasks_pending", "Tasks that have no outcome yet.", |backlog| backlog.pending as f64)?;
        gauge("tasks_failed", "Tasks that wait for an operator.", |backlog| backlog.failed as f64)?;
        gauge("tasks_waiting_seconds", "How long tasks have waited for a place.", |backlog| {
            backlog.wait.as_secs_f64()
        })?;

        let help = "Attempts of tasks that this node has made.";
        let mut family = encoder.encode_descriptor("task_attempts", help, None, MetricType::Counter)?;
        for task in worker.tasks() {
            for (result, count) in ATTEMPT_RESULTS.into_iter().zip(&task.attempt_counts) {
                let labels = [("method", task.declared.method.name), ("result", result)];
                ConstCounter::new(count.load(Ordering::Relaxed)).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_a_problem_once_they_have_failed_keep_failing_or_wait_long() {
        let busy = || Backlog { pending: 9_000, wait: WAIT_MAX / 2, last_error: "down".into(), ..Backlog::default() };
        assert_eq!(busy().problem(), None);
        for (backlog, words) in [
            (Backlog { failed: 2, troubled: 1, ..busy() }, "have failed (2), such as with `down`"),
            (Backlog { troubled: 1, wait: WAIT_MAX, ..busy() }, "keep failing (1), such as with `down`"),
            (Backlog { wait: WAIT_MAX, ..busy() }, "pile up (9000), and have waited for 60 s"),
        ] {
            assert!(backlog.problem().is_some_and(|problem| problem.contains(words)), "{words}");
        }
    }
}
