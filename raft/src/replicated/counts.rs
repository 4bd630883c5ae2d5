//! How often a node has run each method, and how often that has failed. The metrics of its server cannot tell: they see
//! `rsm.submit`, and no timers.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use traitwire::prometheus_client::collector::Collector;
use traitwire::prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use traitwire::prometheus_client::metrics::MetricType;
use traitwire::prometheus_client::metrics::counter::ConstCounter;
use traitwire::{MethodDescriptor, ServiceDescriptor};

/// The counters of each command, query and timer.
#[derive(Debug)]
pub(super) struct CallCounts(Vec<(&'static MethodDescriptor, MethodCounts)>);

#[derive(Debug, Default)]
struct MethodCounts {
    calls: AtomicU64,
    /// The calls that have returned an error.
    errors: AtomicU64,
}

impl CallCounts {
    pub(super) fn new(services: &[&'static ServiceDescriptor]) -> Self {
        let methods = services.iter().flat_map(|service| service.methods.iter().chain(service.timers));
        Self(methods.filter(|method| !method.is_stream()).map(|method| (*method, MethodCounts::default())).collect())
    }

    /// Counts a call of the method with this name or alias.
    pub(super) fn add(&self, name: &str) {
        if let Some(counts) = self.find(name) {
            counts.calls.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts an error that the method with this name or alias has returned.
    pub(super) fn add_error(&self, name: &str) {
        if let Some(counts) = self.find(name) {
            counts.errors.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn find(&self, name: &str) -> Option<&MethodCounts> {
        let (_, counts) = self.0.iter().find(|(method, _)| method.answers_to(name))?;
        Some(counts)
    }
}

/// The counts as a metric. The function returns `None` while the state cannot be read.
pub(super) struct CallCountCollector<F>(pub(super) F);

impl<F> fmt::Debug for CallCountCollector<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallCountCollector").finish_non_exhaustive()
    }
}

impl<F: Fn() -> Option<Arc<CallCounts>> + Send + Sync + 'static> Collector for CallCountCollector<F> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(counts) = (self.0)() else { return Ok(()) };
        let help = "Commands, timers and queries that this node has run on its state.";
        let mut family = encoder.encode_descriptor("traitwire_service_calls", help, None, MetricType::Counter)?;
        for (method, count) in &counts.0 {
            let labels = [("method", method.name)];
            ConstCounter::new(count.calls.load(Ordering::Relaxed)).encode(family.encode_family(&labels)?)?;
        }

        let help = "Commands, timers and queries that have returned an error on this node.";
        let mut family = encoder.encode_descriptor("traitwire_service_errors", help, None, MetricType::Counter)?;
        for (method, count) in &counts.0 {
            let labels = [("method", method.name)];
            ConstCounter::new(count.errors.load(Ordering::Relaxed)).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
