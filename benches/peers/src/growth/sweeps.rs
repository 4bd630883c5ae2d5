//! What is measured: sweeps over one quantity each, which is all that differs between their points.

use anyhow::{Context, Result};

use super::Arguments;
use super::filled::Filled;
use super::points::{Point, Sweep};
use crate::harness::cluster::Shape;
use crate::harness::sample::Sample;
use crate::harness::turns;
use crate::harness::workload::{Load, Size};
use crate::kv::System;
use crate::rpc::{Peer, Server};

/// The measured ways to call: ours, one between the others, and the limit.
const PEERS: [Peer; 6] =
    [Peer::Traitwire, Peer::TraitwireWebsocket, Peer::Frames, Peer::Handwritten, Peer::Tonic, Peer::TarpcBincode];

/// How many keys the entries of a log are of, or as many as there are workers.
const LOG_KEYS: usize = 4096;

/// A log of this length is written once for all rounds. The rounds would multiply the length of a shorter one.
const LONG_LOG_ENTRIES: usize = 1_000_000;

/// The bytes of all values that are under way at once, at most. Larger values lower the concurrency.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;

/// The keys of each worker in `links`. Each one costs a round trip before the run.
const LINK_KEYS: usize = 2;

/// What a run measures.
#[derive(Clone, Copy)]
enum Subject {
    Store(System),
    Calls(Peer),
}

#[derive(Clone, Copy)]
struct Case {
    sweep: Sweep,
    x: usize,
    subject: Subject,
}

impl Case {
    /// Whether all rounds use one cluster, because filling it takes long.
    fn is_filled_once(&self) -> bool {
        self.sweep == Sweep::Keys || (self.sweep == Sweep::Log && self.x >= LONG_LOG_ENTRIES)
    }

    fn name(&self) -> String {
        format!("{} {}", self.sweep, self.x)
    }

    fn point(&self, arguments: &Arguments, operation: &str, median: Sample) -> Point {
        let system = match self.subject {
            Subject::Store(system) => system.name().to_owned(),
            Subject::Calls(peer) => peer.name(),
        };
        let concurrency = self.concurrency(arguments.fixed_concurrency);
        Point { sweep: self.sweep, system, operation: operation.to_owned(), x: self.x, concurrency, median }
    }

    fn concurrency(&self, fixed: usize) -> usize {
        match self.sweep {
            Sweep::Concurrency | Sweep::Calls => self.x,
            Sweep::Values => (IN_FLIGHT_BYTES_MAX / self.x).clamp(1, fixed),
            Sweep::Keys | Sweep::Log | Sweep::Nodes | Sweep::Links => fixed,
        }
    }
}

/// Measures all points of a sweep. Their runs take turns.
pub async fn measure(arguments: &Arguments, sweep: Sweep) -> Result<Vec<Point>> {
    let (once, repeated): (Vec<Case>, Vec<Case>) = cases(arguments, sweep).into_iter().partition(Case::is_filled_once);
    let run = async |case: &Case| run_one(arguments, *case).await;
    let runs = turns::take(&repeated, arguments.repeat.rounds, Case::name, run).await?;
    let mut points: Vec<_> = runs.iter().flat_map(|runs| medians(runs)).collect();
    points.extend(run_filled(arguments, &once, arguments.repeat.rounds).await?);
    Ok(points)
}

/// The medians of the points of several runs, which are the same points in each.
fn medians(runs: &[Vec<Point>]) -> Vec<Point> {
    let median = |(place, point): (usize, &Point)| {
        let samples: Vec<_> = runs.iter().map(|run| run[place].median).collect();
        Point { median: Sample::medians(&samples), ..point.clone() }
    };
    runs.first().into_iter().flatten().enumerate().map(median).collect()
}

fn cases(arguments: &Arguments, sweep: Sweep) -> Vec<Case> {
    let (xs, subjects) = match sweep {
        Sweep::Concurrency => (&arguments.concurrency, stores(arguments)),
        Sweep::Calls => (&arguments.concurrency, PEERS.map(Subject::Calls).to_vec()),
        Sweep::Keys => (&arguments.keys, stores(arguments)),
        Sweep::Log => (&arguments.entries, vec![Subject::Store(System::Ours)]),
        Sweep::Nodes => (&arguments.nodes, stores(arguments)),
        Sweep::Values => (&arguments.value_bytes, stores(arguments)),
        Sweep::Links => (&arguments.round_trip_ms, stores(arguments)),
    };
    let is_too_large = |case: &Case| {
        sweep == Sweep::Keys && matches!(case.subject, Subject::Store(System::Etcd)) && case.x > arguments.etcd_keys_max
    };
    let all = xs.iter().flat_map(|&x| subjects.iter().map(move |&subject| Case { sweep, x, subject }));
    all.filter(|case| !is_too_large(case)).collect()
}

/// Ours and, where its program is, etcd.
fn stores(arguments: &Arguments) -> Vec<Subject> {
    let mut subjects = vec![Subject::Store(System::Ours)];
    match arguments.stores.etcd.check() {
        Ok(()) => subjects.push(Subject::Store(System::Etcd)),
        Err(error) => eprintln!("etcd is left out: {error:#}"),
    }
    subjects
}

/// Measures each operation once, on new servers.
async fn run_one(arguments: &Arguments, case: Case) -> Result<Vec<Point>> {
    let concurrency = case.concurrency(arguments.fixed_concurrency);
    let time = arguments.repeat.timing();
    let system = match case.subject {
        Subject::Store(system) => system,
        Subject::Calls(peer) => {
            let server = Server::start(peer, arguments.workers).await?;
            return Ok(vec![case.point(arguments, "call", server.measure(concurrency, time).await?)]);
        }
    };
    let usual = Size::default();
    let (shape, size) = match case.sweep {
        Sweep::Keys | Sweep::Log => return run_filled(arguments, &[case], 1).await,
        Sweep::Concurrency | Sweep::Calls => (Shape::with_nodes(3), usual),
        Sweep::Nodes => (Shape::with_nodes(case.x), usual),
        Sweep::Values => (Shape::with_nodes(3), Size { value_bytes: case.x, ..usual }),
        Sweep::Links => (Shape::with_round_trip_ms(case.x), Size { keys_per_worker: Some(LINK_KEYS), ..usual }),
    };
    let loads: Vec<Load> = arguments.op.iter().map(|&op| Load { op, concurrency, size: size.clone(), time }).collect();
    let samples = arguments.stores.measure(system, shape, &loads).await?;
    Ok(arguments.op.iter().zip(samples).map(|(op, sample)| case.point(arguments, op.name(), sample)).collect())
}

/// Fills a cluster for each case, and measures each operation on all of them in turns.
async fn run_filled(arguments: &Arguments, cases: &[Case], rounds: usize) -> Result<Vec<Point>> {
    let stores = &arguments.stores;
    let workers = arguments.fixed_concurrency;
    let mut clusters = Vec::new();
    for case in cases {
        let filled = match case.subject {
            Subject::Store(System::Etcd) => Filled::etcd_with_keys(stores, case.x).await,
            _ if case.sweep == Sweep::Log => Filled::with_log(stores, case.x, LOG_KEYS.max(workers).min(case.x)).await,
            _ => Filled::with_keys(stores, case.x).await,
        };
        clusters.push((case, filled.with_context(|| case.name())?));
    }
    let time = arguments.repeat.timing();
    let mut points = Vec::new();
    for &op in &arguments.op {
        for (case, filled) in &clusters {
            filled.settle().await.with_context(|| case.name())?;
        }
        let run = async |(_, filled): &(&Case, Filled)| filled.run(op, workers, time).await;
        let runs = turns::take(&clusters, rounds, |(case, _)| case.name(), run).await?;
        points
            .extend(cases.iter().zip(runs).map(|(case, runs)| case.point(arguments, op.name(), Sample::joined(&runs))));
    }
    Ok(points)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_taken_point_by_point() {
        let run = |figure: f64| ["put", "get"].map(|operation| Point::example("traitwire", operation, 1, figure));
        let medians = medians(&[3.0, 1.0, 2.0].map(|figure| run(figure).to_vec()));
        assert_eq!(medians, run(2.0));
    }
}
