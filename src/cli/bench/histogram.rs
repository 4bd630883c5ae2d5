//! Latencies, counted in buckets.

use std::time::Duration;

/// Latencies in buckets whose width is 1/128 of the latency.
#[derive(Clone, Debug)]
pub struct Histogram {
    counts: Vec<u64>,
    total: u64,
}

/// The base-2 logarithm of the number of buckets for each doubling of the latency.
const BUCKETS_LOG2: u32 = 7;

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: vec![0; 64 << BUCKETS_LOG2], total: 0 }
    }
}

impl Histogram {
    /// Adds `count` calls that took this long.
    pub fn add(&mut self, latency: Duration, count: u64) {
        let ns = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.counts[bucket_of(ns)] += count;
        self.total += count;
    }

    /// How many calls there are.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// The latency in microseconds that this fraction of the calls does not exceed; NaN if there are no calls.
    pub fn quantile_us(&self, fraction: f64) -> f64 {
        if self.total == 0 {
            return f64::NAN;
        }
        let wanted = (fraction * self.total as f64).ceil() as u64;
        let mut seen = 0;
        for (bucket, count) in self.counts.iter().enumerate() {
            seen += count;
            if seen >= wanted {
                // The upper bound of the bucket, so that no latency is understated.
                return lowest_of(bucket + 1) / 1e3;
            }
        }
        f64::NAN
    }
}

/// The bucket of a latency. Below 256 ns, each nanosecond has its own. From there on, each doubling has 128 buckets:
/// they are 2 ns wide up to 512 ns, 4 ns wide up to 1,024 ns, and so on.
fn bucket_of(ns: u64) -> usize {
    // How often the width has doubled. The extra bit makes that 0 for latencies below 128 ns too.
    let doublings = (ns | (1 << BUCKETS_LOG2)).ilog2() - BUCKETS_LOG2;
    ((doublings as usize) << BUCKETS_LOG2) + (ns >> doublings) as usize
}

/// The lowest latency of a bucket in nanoseconds. The first 256 buckets are 1 ns wide, and then the width doubles every
/// 128 buckets: bucket 257 begins at 258 ns, and bucket 385 at 516 ns.
fn lowest_of(bucket: usize) -> f64 {
    let buckets = 1 << BUCKETS_LOG2;
    if bucket < 2 * buckets {
        return bucket as f64;
    }
    let doublings = bucket / buckets - 1;
    (bucket % buckets + buckets) as f64 * f64::exp2(doublings as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantile_is_at_most_one_bucket_too_high() {
        for ns in [0_u64, 1, 31, 32, 33, 1_000, 123_456, 987_654_321, u64::MAX] {
            let mut histogram = Histogram::default();
            histogram.add(Duration::from_nanos(ns), 1);
            let found = histogram.quantile_us(0.5) * 1e3;
            assert!(found >= ns as f64 && found <= ns as f64 * 129.0 / 128.0 + 1.0, "{ns}: {found}");
        }
    }

    #[test]
    fn quantiles_count_calls() {
        let mut histogram = Histogram::default();
        assert!(histogram.quantile_us(0.5).is_nan());
        histogram.add(Duration::from_micros(1), 98);
        histogram.add(Duration::from_micros(100), 2);
        assert!(histogram.quantile_us(0.5) < 1.1 && histogram.quantile_us(0.99) > 99.0);
        assert_eq!(histogram.total(), 100);
    }
}
