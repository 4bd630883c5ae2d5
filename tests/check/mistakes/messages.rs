//! Services that send what their callers cannot read.

use std::sync::Mutex;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::stream::{RpcStream, StreamExt};
use traitwire::{RpcError, RpcResult, ServiceError, check_server};

use crate::{assert_found, finds};

#[traitwire::service(prefix = "uploads", replicated, events = Progress)]
trait Uploads {
    fn begin(&mut self, bytes: u32);
    fn receive(&mut self, cx: &UploadsContext, bytes: u32);
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Progress {
    #[schemars(range(max = 100))]
    percent: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Upload<const HAS_MISTAKE: bool> {
    total: u64,
    received: u64,
}

impl<const HAS_MISTAKE: bool> Uploads for Upload<HAS_MISTAKE> {
    fn begin(&mut self, bytes: u32) {
        *self = Self { total: bytes.into(), received: 0 };
    }

    fn receive(&mut self, cx: &UploadsContext, bytes: u32) {
        self.received += u64::from(bytes);
        let Some(percent) = (100 * self.received).checked_div(self.total) else { return };
        cx.emit(Progress { percent: if HAS_MISTAKE { percent } else { percent.min(100) } });
    }
}

finds!(an_event_exceeds_its_range, UploadsCalls, Upload, ["fit their schemas", "percent` must be an integer from 0"]);

#[traitwire::service]
trait Names: Send + Sync {
    async fn register(&self, name: String) -> Result<(), NameError>;
}

#[derive(Serialize, Deserialize, JsonSchema, ServiceError)]
enum NameError {
    /// Somebody has this name.
    #[rpc(code = "already_exists")]
    Taken {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        suggestions: Vec<String>,
    },
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default)]
struct Registry<const HAS_MISTAKE: bool>(Mutex<Vec<String>>);

#[traitwire::service]
impl<const HAS_MISTAKE: bool> Names for Registry<HAS_MISTAKE> {
    async fn register(&self, name: String) -> Result<(), NameError> {
        let mut names = self.0.lock().unwrap();
        if !names.contains(&name) {
            names.push(name);
            return Ok(());
        }
        let is_too_long = HAS_MISTAKE && name.len() > 30;
        Err(NameError::Taken { suggestions: if is_too_long { Vec::new() } else { vec![format!("{name}2")] } })
    }
}

#[test]
fn an_error_lacks_a_field_that_the_stub_needs() {
    assert_found(
        || check_server(|| NamesServer::new(Registry::<true>::default())),
        || check_server(|| NamesServer::new(Registry::<false>::default())),
        &["The stub must be able to decode", "missing field `suggestions`"],
    );
}

#[traitwire::service]
trait Statistics: Send + Sync {
    async fn mean(&self, samples: RpcStream<u32>) -> RpcResult<f64>;
}

struct Calculator<const HAS_MISTAKE: bool>;

#[traitwire::service]
impl<const HAS_MISTAKE: bool> Statistics for Calculator<HAS_MISTAKE> {
    async fn mean(&self, samples: RpcStream<u32>) -> RpcResult<f64> {
        let samples: Vec<_> = samples.collect().await;
        let count = if HAS_MISTAKE { samples.len() } else { samples.len().max(1) };
        Ok(samples.into_iter().flatten().map(f64::from).sum::<f64>() / count as f64)
    }
}

#[test]
fn the_mean_of_nothing_is_not_json() {
    assert_found(
        || check_server(|| StatisticsServer::new(Calculator::<true>)),
        || check_server(|| StatisticsServer::new(Calculator::<false>)),
        &["call mean '[]'", "cannot be sent as JSON"],
    );
}
