//! Latencies, counted in buckets.

use std::time::Duration;

/// With two digits, a bucket is at most 1/128 of its latency wide.
const SIGNIFICANT_DIGITS: u8 = 2;

/// Latencies in nanoseconds.
#[derive(Clone, Debug)]
pub struct Histogram(hdrhistogram::Histogram<u64>);

impl Default for Histogram {
    fn default() -> Self {
        // It has all its buckets from the start, so that it does not allocate during a measurement.
        Self(hdrhistogram::Histogram::new_with_max(u64::MAX, SIGNIFICANT_DIGITS).expect("the bounds are valid"))
    }
}

impl Histogram {
    /// Adds `count` calls that took this long.
    pub fn add(&mut self, latency: Duration, count: u64) {
        self.0.saturating_record_n(u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX), count);
    }

    /// How many calls there are.
    pub fn total(&self) -> u64 {
        self.0.len()
    }

    /// The latency in microseconds that this fraction of the calls does not exceed; NaN if there are no calls.
    pub fn quantile_us(&self, fraction: f64) -> f64 {
        if self.0.is_empty() { f64::NAN } else { self.0.value_at_quantile(fraction) as f64 / 1e3 }
    }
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
            assert!(found.round() >= ns as f64 && found <= ns as f64 * 129.0 / 128.0 + 1.0, "{ns}: {found}");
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
