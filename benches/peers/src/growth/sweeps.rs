//! What is measured: sweeps over one quantity each, which is all that differs between their points.

use anyhow::Result;

use super::Arguments;
use super::points::{Point, Sweep};
use crate::harness::cluster::Shape;
use crate::harness::load;
use crate::harness::sample::Sample;
use crate::harness::turns;
use crate::harness::workload::{Fill, Load, Op, Size};
use crate::keys::{CATCH_UP_TIME, Population};
use crate::kv::System;
use crate::rpc::{Peer, Server};

/// The measured ways to call: ours, one between the others, and the limit.
const PEERS: [Peer; 6] =
    [Peer::Traitwire, Peer::TraitwireWebsocket, Peer::Frames, Peer::Handwritten, Peer::Tonic, Peer::TarpcBincode];

/// Bytes of a value where keys are many.
const VALUE_BYTES: usize = 100;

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

    fn concurrency(&self, fixed: usize) -> usize {
        match self.sweep {
            Sweep::Concurrency | Sweep::Calls => self.x,
            Sweep::Values => (IN_FLIGHT_BYTES_MAX / self.x).clamp(1, fixed),
            Sweep::Keys | Sweep::Log | Sweep::Nodes | Sweep::Links => fixed,
        }
    }
}

/// Measures all points of a sweep: the medians of their runs, which take turns unless they share a cluster.
pub async fn measure(arguments: &Arguments, sweep: Sweep) -> Result<Vec<Point>> {
    let name = |case: &Case| format!("{sweep} {}", case.x);
    let (once, repeated): (Vec<Case>, Vec<Case>) = cases(arguments, sweep).into_iter().partition(Case::is_filled_once);
    let mut points = Vec::new();
    for (cases, rounds) in [(repeated, arguments.repeat.rounds), (once, 1)] {
        let runs = turns::take(&cases, rounds, name, async |case: &Case| run_one(arguments, *case).await).await?;
        points.extend(runs.iter().flat_map(|runs| medians(runs)));
    }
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

async fn run_one(arguments: &Arguments, case: Case) -> Result<Vec<Point>> {
    let Case { sweep, x, subject } = case;
    let concurrency = case.concurrency(arguments.fixed_concurrency);
    let point = |system: &str, operation: &str, median: Sample| {
        let (system, operation) = (system.to_owned(), operation.to_owned());
        Point { sweep, system, operation, x, concurrency, median }
    };
    match subject {
        Subject::Store(system) => {
            let samples = run_store(arguments, case, system).await?;
            Ok(arguments.op.iter().zip(samples).map(|(op, sample)| point(system.name(), op.name(), sample)).collect())
        }
        Subject::Calls(peer) => {
            let server = Server::start(peer, arguments.workers).await?;
            let sample = server.measure(concurrency, arguments.repeat.timing()).await?;
            Ok(vec![point(&peer.name(), "call", sample)])
        }
    }
}

/// A sample of each operation on a new cluster.
async fn run_store(arguments: &Arguments, case: Case, system: System) -> Result<Vec<Sample>> {
    let usual = Size::default();
    let (shape, size) = match case.sweep {
        Sweep::Keys => return run_keys(arguments, case, system).await,
        Sweep::Log => return run_log(arguments, case).await,
        Sweep::Concurrency | Sweep::Calls => (Shape::with_nodes(3), usual),
        Sweep::Nodes => (Shape::with_nodes(case.x), usual),
        Sweep::Values => (Shape::with_nodes(3), Size { value_bytes: case.x, ..usual }),
        Sweep::Links => (Shape::with_round_trip_ms(case.x), Size { keys_per_worker: Some(LINK_KEYS), ..usual }),
    };
    let (concurrency, time) = (case.concurrency(arguments.fixed_concurrency), arguments.repeat.timing());
    let loads: Vec<Load> = arguments.op.iter().map(|&op| Load { op, concurrency, size: size.clone(), time }).collect();
    arguments.stores.measure(system, shape, &loads).await
}

async fn run_keys(arguments: &Arguments, case: Case, system: System) -> Result<Vec<Sample>> {
    let stores = &arguments.stores;
    if system == System::Etcd {
        let mut cluster = stores.start_etcd(Shape::with_nodes(3)).await?;
        let population = Population::new(cluster.clients(&stores.etcd).await?.remove(0), case.x, VALUE_BYTES);
        population.create_all().await?;
        cluster.all_applied(CATCH_UP_TIME).await?;
        return run_filled(arguments, case, &population, &cluster.pids()).await;
    }
    let mut cluster = stores.start_ours(Shape::with_nodes(3)).await?;
    let population = Population::new(cluster.client(), case.x, VALUE_BYTES);
    population.create_all().await?;
    cluster.all_applied(CATCH_UP_TIME).await?;
    run_filled(arguments, case, &population, &cluster.pids()).await
}

async fn run_log(arguments: &Arguments, case: Case) -> Result<Vec<Sample>> {
    let mut cluster =
        arguments.stores.start_ours(Shape { snapshot_log_bytes: Some(0), ..Shape::with_nodes(3) }).await?;
    let keys = LOG_KEYS.max(arguments.fixed_concurrency).min(case.x);
    let population = Population::new(cluster.client(), keys, VALUE_BYTES);
    population.put_in_turn(case.x).await?;
    cluster.all_applied(CATCH_UP_TIME).await?;
    run_filled(arguments, case, &population, &cluster.pids()).await
}

/// A sample of each operation on random keys of a cluster that was filled.
async fn run_filled<S: Fill>(
    arguments: &Arguments,
    case: Case,
    population: &Population<S>,
    servers: &[u32],
) -> Result<Vec<Sample>> {
    let rounds = if case.is_filled_once() { arguments.repeat.rounds } else { 1 };
    let name = |op: &Op| op.name().to_owned();
    let runs = turns::take(&arguments.op, rounds, name, async |op: &Op| {
        let workers = population.workers(*op, arguments.fixed_concurrency);
        load::run(workers, servers, arguments.repeat.timing()).await
    });
    let runs = runs.await?;
    Ok(runs.iter().map(|samples| Sample::medians(samples)).collect())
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
