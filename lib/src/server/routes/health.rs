//! gRPC's health service. It reports what `/readyz` reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::{Code, RpcError, RpcResult};
use crate::log::Excerpt;
use crate::server::pages::health::HealthChecks;
use crate::stream::{RpcStream, generate};

/// How often a watch runs the checks.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Whether the server should receive calls.
#[crate::service(crate = "crate", prefix = "health", grpc = "grpc.health.v1")]
pub(super) trait Health: Send + Sync {
    /// Returns the status.
    #[rpc(read_only)]
    async fn check(&self, request: HealthCheckRequest) -> RpcResult<HealthCheckResponse>;

    /// Returns the status of each service.
    #[rpc(read_only)]
    async fn list(&self, request: HealthListRequest) -> RpcResult<HealthListResponse>;

    /// Reports the status now, and whenever it changes.
    #[rpc(read_only)]
    async fn watch(&self, request: HealthCheckRequest) -> RpcResult<RpcStream<HealthCheckResponse>>;
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct HealthCheckRequest {
    /// The full name of a service, or nothing for the whole server.
    #[schemars(extend("x-field" = 1))]
    service: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct HealthCheckResponse {
    #[schemars(extend("x-field" = 1))]
    status: ServingStatus,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct HealthListRequest {}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct HealthListResponse {
    /// By the full names of the services. The empty name stands for the whole server.
    #[schemars(extend("x-field" = 1))]
    statuses: BTreeMap<String, HealthCheckResponse>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum ServingStatus {
    #[schemars(extend("x-field" = 0))]
    Unknown,
    #[schemars(extend("x-field" = 1))]
    Serving,
    #[schemars(extend("x-field" = 2))]
    NotServing,
    #[schemars(extend("x-field" = 3))]
    ServiceUnknown,
}

pub(super) struct Readiness {
    pub(super) checks: Arc<HealthChecks>,
    /// Their full names.
    pub(super) services: Vec<String>,
}

impl Readiness {
    /// Whether the server has this service. The empty name stands for the whole server.
    fn knows(&self, service: &String) -> bool {
        service.is_empty() || self.services.contains(service)
    }
}

fn status(checks: &HealthChecks) -> ServingStatus {
    if checks.is_ready() { ServingStatus::Serving } else { ServingStatus::NotServing }
}

#[crate::async_trait]
impl Health for Readiness {
    async fn check(&self, request: HealthCheckRequest) -> RpcResult<HealthCheckResponse> {
        if !self.knows(&request.service) {
            return Err(RpcError::new(Code::NotFound, format!("there is no service `{}`", Excerpt(&request.service))));
        }
        Ok(HealthCheckResponse { status: status(&self.checks) })
    }

    async fn list(&self, _: HealthListRequest) -> RpcResult<HealthListResponse> {
        let status = status(&self.checks);
        let names = self.services.iter().cloned().chain([String::new()]);
        Ok(HealthListResponse { statuses: names.map(|name| (name, HealthCheckResponse { status })).collect() })
    }

    async fn watch(&self, request: HealthCheckRequest) -> RpcResult<RpcStream<HealthCheckResponse>> {
        let is_known = self.knows(&request.service);
        let checks = Arc::clone(&self.checks);
        Ok(generate(async move |items| {
            let mut last = None;
            loop {
                let status = if is_known { status(&checks) } else { ServingStatus::ServiceUnknown };
                if last != Some(status) {
                    last = Some(status);
                    items.send(HealthCheckResponse { status }).await?;
                }
                tokio::time::sleep(WATCH_INTERVAL).await;
            }
        }))
    }
}
