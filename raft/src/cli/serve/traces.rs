//! Sends a span for each call to a collector of OpenTelemetry, by OTLP with JSON over HTTP.

use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{Span, SpanKind, Status, Tracer, TracerProvider};
use opentelemetry_http::{HeaderExtractor, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};
use tokio::runtime::Handle;
use traitwire::http::HeaderValue;
use traitwire::{Bytes, Call, Layer, Next, RpcResult, TRACEPARENT};

use crate::cli::failure::Failure;
use crate::program_name::program_name;

/// The variables that name a collector, as OpenTelemetry defines them.
const VARIABLES: [&str; 2] = ["OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"];

/// The variables whose values cannot be chosen, with those that apply.
const FIXED: [(&str, &str); 4] = [
    ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json"),
    ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "http/json"),
    ("OTEL_EXPORTER_OTLP_COMPRESSION", "none"),
    ("OTEL_EXPORTER_OTLP_TRACES_COMPRESSION", "none"),
];

/// How long the collector may take for one request. The library sets no limit for a client that it is given.
const REQUEST_TIME: Duration = Duration::from_secs(10);

/// How long the last spans may take to reach the collector when the node stops.
const FLUSH_TIME: Duration = Duration::from_secs(2);

/// The spans of a node.
pub(super) struct Traces(SdkTracerProvider);

impl Traces {
    /// Begins to send spans. `None` if the environment names no collector, or disables tracing.
    pub(super) fn start(node: u64) -> Result<Option<Self>, Failure> {
        // Either of `VARIABLES` gives the URL of the collector.
        if VARIABLES.iter().all(|name| std::env::var_os(name).is_none_or(|value| value.is_empty())) {
            return Ok(None);
        }
        let setting = |name: &str| std::env::var(name).unwrap_or_default().trim().to_ascii_lowercase();
        if setting("OTEL_SDK_DISABLED") == "true" || setting("OTEL_TRACES_EXPORTER") == "none" {
            return Ok(None);
        }
        // `FIXED` has the variables for the protocol and the compression, each with the only value that is supported.
        for (name, used) in FIXED {
            let wanted = setting(name);
            if !wanted.is_empty() && wanted != used {
                tracing::warn!("{name} is ignored: spans are sent as uncompressed JSON over HTTP");
            }
        }
        let http = reqwest::Client::builder().timeout(REQUEST_TIME).build().map_err(Failure::new)?;
        let exporter = SpanExporter::builder()
            .with_http()
            .with_protocol(Protocol::HttpJson)
            .with_http_client(Collector { http, runtime: Handle::current() })
            .build()
            .map_err(|error| Failure::usage(format!("{}: {error}", VARIABLES[0])))?;
        let node = KeyValue::new("service.instance.id", node.to_string());
        let mut resource = Resource::builder().with_attribute(node);
        // The library reads these variables itself. The name of the program is only the default.
        if setting("OTEL_SERVICE_NAME").is_empty() && !setting("OTEL_RESOURCE_ATTRIBUTES").contains("service.name=") {
            resource = resource.with_service_name(program_name());
        }
        let resource = resource.build();
        let spans = SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource);
        Ok(Some(Self(spans.build())))
    }

    /// The layer that makes a span of each call.
    pub(super) fn layer(&self) -> TraceCalls {
        TraceCalls(self.0.tracer("traitwire"))
    }

    /// Sends the last spans.
    pub(super) async fn finish(self) {
        // This waits for a task of the runtime, so it must not block one.
        let flushed = tokio::task::spawn_blocking(move || self.0.shutdown_with_timeout(FLUSH_TIME)).await;
        // The outer result is that of the task, and the inner one that of the sending.
        if !matches!(flushed, Ok(Ok(()))) {
            tracing::warn!("the last spans have not reached the collector");
        }
    }
}

/// Makes a span of each call, within the trace of its caller. Calls from other nodes are too frequent to trace.
pub(super) struct TraceCalls(SdkTracer);

#[traitwire::async_trait]
impl Layer for TraceCalls {
    async fn call(&self, mut call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        let is_routine =
            |name: &str| name.starts_with("raft.") || matches!(name, "rsm.status" | "rsm.versions" | "rsm.overview");
        // Unknown methods, which have no descriptor, and routine calls get no span.
        let Some(method) = call.descriptor.filter(|method| !is_routine(method.name)) else {
            return next.run(call).await;
        };
        let parent = TraceContextPropagator::new().extract(&HeaderExtractor(&call.headers));
        let span = self.0.span_builder(method.name).with_kind(SpanKind::Server);
        let span = span.with_attributes([KeyValue::new("rpc.method", method.name)]);
        let mut span = span.start_with_context(&self.0, &parent);
        let own = span.span_context().clone();
        // Calls that the handler makes belong to this span.
        let header = format!("00-{}-{}-{:02x}", own.trace_id(), own.span_id(), own.trace_flags().to_u8());
        if let Ok(header) = HeaderValue::try_from(header) {
            call.set_header(TRACEPARENT.clone(), header);
        }
        let result = next.run(call).await;
        if let Err(error) = &result {
            span.set_status(Status::error(error.code().as_str()));
        }
        span.end();
        result
    }

    fn sees_wrapped_calls(&self) -> bool {
        false
    }
}

/// The HTTP client for the collector, which uses the node's runtime.
#[derive(Debug)]
struct Collector {
    http: reqwest::Client,
    runtime: Handle,
}

#[traitwire::async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let http = self.http.clone();
        let request = reqwest::Request::try_from(request)?;
        // The exporter calls this on a thread of its own, which has no runtime.
        let sent = self.runtime.spawn(async move {
            let response = http.execute(request).await?;
            let status = response.status();
            let headers = response.headers().clone();
            Ok::<_, reqwest::Error>((status, headers, response.bytes().await?))
        });
        // The outer error is that of the task, and the inner one that of the request.
        let (status, headers, body) = sent.await??;
        let mut response = Response::new(body);
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }
}
