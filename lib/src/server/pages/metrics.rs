//! `GET /metrics`: what a server counts, in the text formats that Prometheus reads.

mod classic;
#[cfg(target_os = "linux")]
mod process;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use bytes::Bytes;
use foldhash::fast::FixedState;
use http::{HeaderMap, HeaderValue, Response, header};
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
pub(in crate::server) use prometheus_client::registry::Registry;
use prometheus_client::registry::Unit;
use traitwire_schema::{MethodDescriptor, ServiceDescriptor};

use super::load::Load;
use super::unread::UnreadPages;
use crate::error::{Code, RpcError, RpcResult};
use crate::server::admission::content::{list_items, media_type};

/// The media type that OpenMetrics scrapers ask for.
const OPENMETRICS: &str = "application/openmetrics-text";
/// The content types of OpenMetrics 1.0, and of the format before it.
const OPENMETRICS_TYPE: HeaderValue =
    HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");
const CLASSIC_TYPE: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");

/// What stands for the names of methods without a descriptor. Callers could invent any number of them.
const OTHER: &str = "other";

/// The metrics of a server and of its application.
pub(in crate::server) struct Metrics {
    registry: Registry,
    /// The metrics of each method, by its wire name.
    methods: HashMap<&'static str, Arc<MethodMetrics>, FixedState>,
    other: Arc<MethodMetrics>,
    connections: Gauge,
    streams: Gauge,
    unread_reply_bytes: Gauge,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MethodLabels {
    service: &'static str,
    method: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HandledLabels {
    service: &'static str,
    method: &'static str,
    code: &'static str,
}

/// What is counted for each call. Looking these up among all labels would take longer than counting.
struct MethodMetrics {
    labels: MethodLabels,
    ok: Counter,
    seconds: Histogram,
    /// The counters of all methods, for calls that fail.
    handled: Family<HandledLabels, Counter>,
}

/// From 0.1 ms to 6.6 s.
fn histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.000_1, 2.0, 17))
}

impl Metrics {
    /// Adds the metrics of a server with these services to those of its application.
    pub(in crate::server) fn new(mut registry: Registry, services: &[&'static ServiceDescriptor]) -> Self {
        let handled = Family::<HandledLabels, Counter>::default();
        let seconds = Family::<MethodLabels, Histogram>::new_with_constructor(histogram);
        let metrics_of = |service: &'static str, method: &'static str| {
            Arc::new(MethodMetrics {
                labels: MethodLabels { service, method },
                ok: handled.get_or_create_owned(&HandledLabels { service, method, code: "ok" }),
                seconds: seconds.get_or_create_owned(&MethodLabels { service, method }),
                handled: handled.clone(),
            })
        };
        let mut methods = HashMap::default();
        for service in services {
            for method in service.methods {
                methods.insert(method.name, metrics_of(service.name, method.name));
            }
        }
        let other = metrics_of(OTHER, OTHER);
        let connections = Gauge::default();
        let streams = Gauge::default();
        let unread_reply_bytes = Gauge::default();

        let rpc = registry.sub_registry_with_prefix("traitwire_rpc");
        rpc.register("handled", "Calls that have run or were refused, by their code; ok is a success", handled.clone());
        let help = "Time from the arrival of a call to its reply, or to the beginning of its stream";
        rpc.register_with_unit("handling", help, Unit::Seconds, seconds);
        rpc.register("connections", "Open connections", connections.clone());
        rpc.register("streams", "Open streams", streams.clone());
        let help = "Replies that their callers have yet to read";
        rpc.register_with_unit("unread_replies", help, Unit::Bytes, unread_reply_bytes.clone());
        #[cfg(target_os = "linux")]
        registry.register_collector(Box::new(process::Process));
        Self { registry, methods, other, connections, streams, unread_reply_bytes }
    }

    /// Begins to measure a call.
    pub(in crate::server) fn begin(&self, method: Option<&'static MethodDescriptor>) -> MeasuredCall {
        // Unknown methods share one label, so that callers cannot create time series at will.
        let method = method.and_then(|method| self.methods.get(method.name)).unwrap_or(&self.other);
        // The code stays `canceled` if the call is dropped before `end` sets another.
        MeasuredCall { method: Arc::clone(method), began: Instant::now(), code: Code::Canceled.as_str() }
    }

    /// The response to `GET /metrics`, in the older format unless the headers ask for OpenMetrics.
    pub(in crate::server) fn response(
        &self,
        headers: &HeaderMap,
        load: &Load,
        unread: &UnreadPages,
    ) -> RpcResult<Response<Body>> {
        let gauge = |value: usize| i64::try_from(value).unwrap_or(i64::MAX);
        self.connections.set(gauge(load.connections));
        self.streams.set(gauge(load.streams));
        self.unread_reply_bytes.set(gauge(load.unread_reply_bytes));
        let mut text = String::new();
        encode(&mut text, &self.registry).map_err(|_| RpcError::internal("a metric cannot be written"))?;
        let openmetrics_weight = weight(headers, OPENMETRICS);
        let prefers_openmetrics = openmetrics_weight > 0.0 && openmetrics_weight >= weight(headers, "text/plain");
        let (content_type, text) = if prefers_openmetrics {
            (OPENMETRICS_TYPE, text)
        } else {
            (CLASSIC_TYPE, classic::from_openmetrics(&text))
        };
        let mut response = Response::new(Body::from(unread.hold(text.into_bytes())?));
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
        Ok(response)
    }
}

/// The weight (`q`) that the header `Accept` gives a media type, from 0 to 1 (RFC 9110, section 12.4.2). It is 0 if the
/// type is not listed by name.
fn weight(headers: &HeaderMap, wanted: &str) -> f32 {
    let named = list_items(headers, &header::ACCEPT).filter(|item| media_type(item) == wanted);
    let stated_weight = |item: &str| item.split(';').find_map(|part| part.trim().strip_prefix("q=")?.parse().ok());
    named.map(|item| stated_weight(item).unwrap_or(1.0)).fold(0.0, f32::max)
}

/// A metric whose value is read whenever `/metrics` is requested.
///
/// ```
/// use std::sync::{Arc, Mutex};
///
/// use traitwire::Reading;
/// use traitwire::prometheus_client::registry::Registry;
///
/// let queue = Arc::new(Mutex::new(Vec::<String>::new()));
/// let length = Reading::gauge(move || queue.lock().map_or(0.0, |queue| queue.len() as f64));
/// Registry::default().register("queue_length", "Jobs that wait", length);
/// ```
pub struct Reading<F> {
    read: F,
    kind: MetricType,
}

impl<F: Fn() -> f64> Reading<F> {
    /// A value that can rise and fall.
    pub fn gauge(read: F) -> Self {
        Self { read, kind: MetricType::Gauge }
    }

    /// A value that only grows until the process exits.
    pub fn counter(read: F) -> Self {
        Self { read, kind: MetricType::Counter }
    }
}

impl<F: Fn() -> f64> EncodeMetric for Reading<F> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let value = (self.read)();
        match self.kind {
            MetricType::Counter => encoder.encode_counter::<NoLabelSet, _, f64>(&value, None),
            _ => encoder.encode_gauge(&value),
        }
    }

    fn metric_type(&self) -> MetricType {
        self.kind
    }
}

impl<F> fmt::Debug for Reading<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reading").finish_non_exhaustive()
    }
}

/// A call that is measured. If it is dropped before it ends, its caller has left.
pub(in crate::server) struct MeasuredCall {
    method: Arc<MethodMetrics>,
    began: Instant,
    code: &'static str,
}

impl MeasuredCall {
    /// Ends the call with its result.
    pub(in crate::server) fn end(mut self, result: &RpcResult<Bytes>) {
        // Dropping `self` records the call.
        self.code = match result {
            Ok(_) => "ok",
            Err(error) => error.code().as_str(),
        };
    }
}

impl Drop for MeasuredCall {
    fn drop(&mut self) {
        let Self { method: metrics, began, code } = self;
        metrics.seconds.observe(began.elapsed().as_secs_f64());
        // Successes are the common case, so their counter needs no lookup by labels.
        if *code == "ok" {
            metrics.ok.inc();
        } else {
            let MethodLabels { service, method } = metrics.labels;
            metrics.handled.get_or_create(&HandledLabels { service, method, code }).inc();
        }
    }
}
