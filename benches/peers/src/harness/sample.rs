//! The figures of a run, the medians of several, and how they are shown.

use serde::Serialize;
use traitwire_testkit::load::Figures;

use super::table::{Column, figure};

/// The figures of one run, or of several.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Sample {
    /// Calls per second that succeeded.
    pub calls_per_second: f64,
    /// The median latency of the calls that succeeded.
    pub p50_us: f64,
    /// The 99th percentile of the same.
    pub p99_us: f64,
    /// Calls that failed. Of several runs it is the sum.
    pub errors: u64,
    /// Processor time of this process per call.
    pub client_cpu_us: f64,
    /// Processor time of all servers together per call.
    pub servers_cpu_us: f64,
}

impl From<Figures> for Sample {
    fn from(figures: Figures) -> Self {
        let Figures { calls_per_second, p50_us, p99_us, errors, client_cpu_us, servers_cpu_us } = figures;
        Self { calls_per_second, p50_us, p99_us, errors, client_cpu_us, servers_cpu_us }
    }
}

impl Sample {
    /// The median of each figure of several runs, and all of their errors.
    pub fn medians(samples: &[Self]) -> Self {
        let median = |figure: fn(&Self) -> f64| median(samples.iter().map(figure));
        Self {
            calls_per_second: median(|it| it.calls_per_second),
            p50_us: median(|it| it.p50_us),
            p99_us: median(|it| it.p99_us),
            errors: samples.iter().map(|it| it.errors).sum(),
            client_cpu_us: median(|it| it.client_cpu_us),
            servers_cpu_us: median(|it| it.servers_cpu_us),
        }
    }

    /// The figures of equally long runs on one cluster. The rate and the processor time are those of all runs together,
    /// because a median would hide the runs with a snapshot. The latencies are medians.
    pub fn joined(samples: &[Self]) -> Self {
        let rates: f64 = samples.iter().map(|it| it.calls_per_second).sum();
        let per_call =
            |us: fn(&Self) -> f64| samples.iter().map(|it| us(it) * it.calls_per_second).sum::<f64>() / rates;
        Self {
            calls_per_second: rates / samples.len() as f64,
            client_cpu_us: per_call(|it| it.client_cpu_us),
            servers_cpu_us: per_call(|it| it.servers_cpu_us),
            ..Self::medians(samples)
        }
    }

    /// Processor time of all processes together for a call, in microseconds.
    pub fn cpu_us(&self) -> f64 {
        self.client_cpu_us + self.servers_cpu_us
    }

    /// The cells of the columns that [`columns`] names.
    pub fn cells(&self) -> [String; 6] {
        [
            figure(self.calls_per_second, 0),
            figure(self.p50_us, 0),
            figure(self.p99_us, 0),
            // Bold, since errors distort the other figures.
            if self.errors == 0 { "0".to_owned() } else { format!("**{}**", self.errors) },
            figure(self.client_cpu_us, 1),
            figure(self.servers_cpu_us, 1),
        ]
    }

    /// These figures, which are ours, beside those of another.
    pub fn relative_to(&self, other: &Self) -> Ratios {
        Ratios {
            calls_per_second: self.calls_per_second / other.calls_per_second,
            p50: self.p50_us / other.p50_us,
            p99: self.p99_us / other.p99_us,
            cpu: self.cpu_us() / other.cpu_us(),
        }
    }
}

/// The columns of a sample, of which the first one counts the calls.
pub fn columns(calls: &'static str) -> [Column<'static>; 6] {
    [calls, "p50 us", "p99 us", "errors", "client us", "servers us"].map(Column::Figure)
}

/// Our figures divided by those of another.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Ratios {
    /// Of the calls a second: above 1 where ours are more.
    pub calls_per_second: f64,
    /// Of the median latency: below 1 where ours is shorter.
    pub p50: f64,
    /// Of the 99th percentile.
    pub p99: f64,
    /// Of the processor time of all processes together for a call.
    pub cpu: f64,
}

/// The columns of ratios.
pub const RATIO_COLUMNS: [Column<'static>; 4] =
    [Column::Figure("ours/this: rate"), Column::Figure("p50"), Column::Figure("p99"), Column::Figure("CPU")];

/// The cells of these columns; dashes where ours was not measured.
pub fn ratio_cells(ratios: Option<Ratios>) -> [String; 4] {
    let cell = |of: fn(&Ratios) -> f64| figure(ratios.as_ref().map_or(f64::NAN, of), 2);
    [cell(|it| it.calls_per_second), cell(|it| it.p50), cell(|it| it.p99), cell(|it| it.cpu)]
}

/// The figure in the middle; of an even number, the higher one of the two.
pub fn median(figures: impl Iterator<Item = f64>) -> f64 {
    let mut figures: Vec<_> = figures.collect();
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn combined_runs_keep_all_errors() {
        let sample = |figure: f64, errors| Sample {
            calls_per_second: figure,
            p50_us: figure,
            p99_us: figure,
            errors,
            client_cpu_us: figure,
            servers_cpu_us: figure,
        };
        let medians = Sample::medians(&[sample(3.0, 1), sample(1.0, 0), sample(2.0, 4)]);
        assert_eq!((medians.p99_us, medians.errors), (2.0, 5));
        let joined = Sample::joined(&[sample(1.0, 1), sample(1.0, 0), sample(4.0, 4)]);
        assert_eq!((joined.calls_per_second, joined.servers_cpu_us, joined.p99_us, joined.errors), (2.0, 3.0, 1.0, 5));
    }
}
