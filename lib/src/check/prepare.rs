//! Records the calls of `Check::prepare` as steps, so that they are checked, replayed and shrunk like all others.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use tokio::sync::{mpsc, oneshot};

use super::run::{Action, Run};
use super::runner::Runner;
use super::target::{Outcome, Request};
use crate::call::{Call, CallContext};
use crate::error::{RpcError, RpcResult};
use crate::rpc::RpcClient;
use crate::transport::Transport;

pub(super) type Preparation<'a> = Box<dyn FnOnce(RpcClient) -> LocalBoxFuture<'a, ()> + 'a>;

/// Hands each call to [`record`], since a transport cannot borrow the runner.
struct Recorder(mpsc::Sender<(Call, oneshot::Sender<RpcResult<Bytes>>)>);

#[async_trait]
impl Transport for Recorder {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        let ended = || RpcError::unavailable("this client works only within `prepare`");
        let (reply, replied) = oneshot::channel();
        self.0.send((call, reply)).await.map_err(|_| ended())?;
        replied.await.map_err(|_| ended())?
    }
}

/// Runs the preparations, up to the first call that breaks a rule.
pub(super) async fn record(runner: &mut Runner<'_>, preparations: Vec<Preparation<'_>>) -> Run {
    let mut run = runner.begin().await;
    let (sender, mut calls) = mpsc::channel(1);
    let client = RpcClient::with_transport(Arc::new(Recorder(sender))).build();
    for preparation in preparations {
        let mut preparing = preparation(client.clone());
        while run.violation.is_none() {
            tokio::select! {
                biased;
                () = &mut preparing => break,
                Some((call, reply)) = calls.recv() => {
                    // The caller may have stopped waiting.
                    let _ = reply.send(answer(runner, &mut run, &call).await);
                }
            }
        }
    }
    run
}

async fn answer(runner: &mut Runner<'_>, run: &mut Run, call: &Call) -> RpcResult<Bytes> {
    let method = runner.contract.method(&call.method)?;
    if method.is_stream() || method.takes_stream {
        return Err(RpcError::unimplemented("`prepare` cannot use streams"));
    }
    let arguments = serde_json::from_slice(&call.arguments);
    let request = Request {
        method,
        arguments: arguments.map_err(|error| RpcError::invalid_argument(error.to_string()))?,
        sends_stream: false,
        timeout: runner.timeout,
        caller: CallContext::from(call).scope(async { runner.target.current_caller() }).await,
        number: run.next_number(),
    };
    match runner.step(run, Action::Call(request)).await.map(|step| &step.seen.outcome) {
        Some(Outcome::Replied(json)) => Ok(json.clone().into()),
        Some(Outcome::Refused(error) | Outcome::Failed(error)) => Err(error.clone()),
        Some(Outcome::None | Outcome::Streaming) | None => Err(RpcError::deadline_exceeded("no reply in time")),
    }
}
