//! A stream: jobs report their progress to a web page. `cargo run --example progress`, then open
//! <http://127.0.0.1:7302>, or follow a job with
//! `curl -N http://127.0.0.1:7302/api/jobs.follow -d '{"job": 0}'`.

use std::sync::Mutex;
use std::time::Duration;

use axum::Router;
use axum::response::Html;
use axum::routing::get;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use traitwire::stream::{self, RpcStream};
use traitwire::{Code, HttpServer, RpcError, RpcResult};

/// Jobs that take a while.
#[traitwire::service(prefix = "jobs", validate)]
trait Jobs: Send + Sync {
    /// Starts a job and returns its number.
    async fn start(&self, #[schemars(range(max = 1_000))] steps: u32) -> RpcResult<usize>;

    /// Follows a job until it is done.
    #[rpc(read_only, resume(after = step))]
    async fn follow(&self, job: usize, #[rpc(default)] after: u32) -> RpcResult<RpcStream<Progress>>;
}

/// A step that is done.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Progress {
    step: u32,
    steps: u32,
}

/// The server forgets no job.
const JOBS_MAX: usize = 100_000;

/// For each job, the number of steps and how many are done.
#[derive(Default)]
struct Running(Mutex<Vec<(u32, watch::Receiver<u32>)>>);

#[traitwire::service]
impl Jobs for Running {
    async fn start(&self, steps: u32) -> RpcResult<usize> {
        let mut jobs = self.0.lock().map_err(|_| RpcError::internal("another call has panicked"))?;
        if jobs.len() >= JOBS_MAX {
            return Err(RpcError::resource_exhausted(format!("the server keeps at most {JOBS_MAX} jobs")));
        }
        let (done, follower) = watch::channel(0);
        tokio::spawn(async move {
            for step in 1..=steps {
                tokio::time::sleep(Duration::from_millis(50)).await;
                done.send_replace(step);
            }
        });
        jobs.push((steps, follower));
        Ok(jobs.len() - 1)
    }

    async fn follow(&self, job: usize, after: u32) -> RpcResult<RpcStream<Progress>> {
        let jobs = self.0.lock().map_err(|_| RpcError::internal("another call has panicked"))?;
        let found = jobs.get(job).cloned();
        let (steps, mut done) = found.ok_or_else(|| RpcError::new(Code::NotFound, "there is no such job"))?;
        Ok(stream::generate(async move |items| {
            for previous in after..steps {
                let step = previous + 1;
                done.wait_for(|done| *done >= step).await.map_err(|_| RpcError::internal("the job has died"))?;
                items.send(Progress { step, steps }).await?;
            }
            Ok(())
        }))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7302".to_owned());
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("http://{}", listener.local_addr()?);
    let api = HttpServer::new(JobsServer::new(Running::default())).into_service().router();
    let page = get(async || Html(include_str!("progress.html")));
    axum::serve(listener, Router::new().route("/", page).nest("/api", api)).await?;
    Ok(())
}

#[tokio::test]
async fn the_server_holds() {
    traitwire::check_server(|| JobsServer::new(Running::default())).await;
}
