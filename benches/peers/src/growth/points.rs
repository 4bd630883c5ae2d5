//! What was measured: points, and their table.

use std::fmt;

use anyhow::Result;
use clap::ValueEnum;
use serde::Serialize;

use crate::harness::Output;
use crate::harness::sample::{self, Sample};
use crate::harness::table::{Column, Table, print_json};

/// What grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Sweep {
    /// How many operations on the store are under way.
    Concurrency,
    /// How many calls are under way.
    Calls,
    /// How many keys the store has.
    Keys,
    /// How many entries the log has that was not cut.
    Log,
    /// How many nodes the cluster has.
    Nodes,
    /// How many bytes a value has.
    Values,
    /// How many milliseconds a round trip between nodes takes.
    Links,
}

impl fmt::Display for Sweep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value();
        f.write_str(value.as_ref().map_or("", |value| value.get_name()))
    }
}

/// One system that does one operation, at one size of what grows.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Point {
    /// What grows.
    pub sweep: Sweep,
    /// The measured system.
    pub system: String,
    /// What it does.
    pub operation: String,
    /// How much there is of what grows: operations, keys, entries, nodes, bytes or milliseconds.
    pub x: usize,
    /// How many operations are under way at once.
    pub concurrency: usize,
    /// The medians of the runs.
    #[serde(flatten)]
    pub median: Sample,
}

impl Point {
    /// Whether the figures are not those of an undisturbed run.
    pub fn is_bad(&self) -> bool {
        self.median.errors > 0 || self.is_empty()
    }

    /// Whether nothing has succeeded, so that there are no figures.
    fn is_empty(&self) -> bool {
        // This form also includes figures that are NaN.
        !(self.median.calls_per_second > 0.0 && self.median.cpu_us().is_finite())
    }

    /// The system and its operation.
    fn name(&self) -> String {
        format!("{} {}", self.system, self.operation)
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sweep, x, median, .. } = self;
        let errors = median.errors;
        let rate = median.calls_per_second;
        write!(f, "{sweep} {x}, {}: {errors} errors, {rate:.0} a second", self.name())
    }
}

/// Shows points as a table.
pub fn show(points: &[Point], output: &Output) -> Result<()> {
    if output.json {
        return print_json(points);
    }
    let head = [Column::Text("sweep"), Column::Figure("at"), Column::Text(""), Column::Figure("concurrency")];
    let mut table = Table::new(head.into_iter().chain(sample::columns("ops/s")));
    for point in points {
        let head = [point.sweep.to_string(), point.x.to_string(), point.name(), point.concurrency.to_string()];
        table.row(head.into_iter().chain(point.median.cells()));
    }
    table.print();
    Ok(())
}

#[cfg(test)]
impl Point {
    /// A point of which all figures are the same.
    pub fn example(system: &str, operation: &str, x: usize, figure: f64) -> Self {
        let median = Sample {
            calls_per_second: figure,
            p50_us: figure,
            p99_us: figure,
            errors: 0,
            client_cpu_us: figure,
            servers_cpu_us: figure,
        };
        let system = system.to_owned();
        let operation = operation.to_owned();
        Self { sweep: Sweep::Concurrency, system, operation, x, concurrency: x, median }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(sweep: Sweep, x: usize) -> Point {
        Point { sweep, ..Point::example("traitwire", "put", x, 1.5) }
    }

    #[test]
    fn errors_and_a_rate_of_zero_are_bad() {
        let good = point(Sweep::Log, 10);
        let mut failed = good.clone();
        let mut nothing = good.clone();
        let mut unknown = good.clone();
        failed.median.errors = 1;
        nothing.median.calls_per_second = 0.0;
        unknown.median.client_cpu_us = f64::NAN;
        let all = [&good, &failed, &nothing, &unknown];
        assert_eq!(
            all.map(|it| (it.is_bad(), it.is_empty())),
            [(false, false), (true, false), (true, true), (true, true)]
        );
        assert_eq!(failed.to_string(), "log 10, traitwire put: 1 errors, 2 a second");
    }
}
