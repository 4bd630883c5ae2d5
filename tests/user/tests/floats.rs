//! A float arrives with the bits with which it was sent, in calls and in snapshots.

use traitwire::{RpcClient, RpcResult};
use traitwire_raft::rsm::Snapshot as _;

#[traitwire::service]
trait Echo: Send + Sync {
    async fn echo(&self, numbers: Vec<f64>) -> RpcResult<Vec<f64>>;
}

struct Mirror;

#[traitwire::service]
impl Echo for Mirror {
    async fn echo(&self, numbers: Vec<f64>) -> RpcResult<Vec<f64>> {
        Ok(numbers)
    }
}

/// Quotients, as programs compute them, and any finite bits.
fn numbers() -> Vec<f64> {
    let mut random = fastrand::Rng::with_seed(1);
    let quotients = (1..=1_000).map(|divisor| 100.0 / f64::from(divisor));
    let any = std::iter::repeat_with(|| f64::from_bits(random.u64(..))).filter(|number| number.is_finite());
    quotients.chain(any.take(1_000)).collect()
}

#[track_caller]
fn assert_unchanged(received: &[f64]) {
    let sent = numbers();
    assert_eq!(received.len(), sent.len());
    let changed: Vec<_> = sent.iter().zip(received).filter(|(one, other)| one.to_bits() != other.to_bits()).collect();
    assert!(changed.is_empty(), "{} floats have changed, such as {:?}", changed.len(), changed[0]);
}

#[tokio::test]
async fn a_call_changes_no_float() {
    let echo = EchoStub::new(RpcClient::in_process(EchoServer::new(Mirror)));
    assert_unchanged(&echo.echo(numbers()).await.unwrap());
}

#[test]
fn a_snapshot_changes_no_float() {
    let mut restored = Vec::<f64>::new();
    restored.restore(&mut numbers().snapshot()).unwrap();
    assert_unchanged(&restored);
}
