//! A node whose arguments take far more memory than their text, and whose streams keep as much as their callers say.
//!
//! `--forget BUDGET` seeds a bug: the node then charges nothing to that budget.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use traitwire::{Limits, RpcResult, RpcStream, stream};
use traitwire_raft::cli::setting;

/// No test comes near this, and sums of it do not overflow.
const UNLIMITED: usize = 1 << 40;

/// Takes arguments of each shape that serde has, and says how many items they had.
#[traitwire::service(prefix = "shapes", replicated, grpc = "shapes.v1", events = String)]
trait Shapes {
    /// A list of structs.
    #[rpc(tool)]
    fn listed(&self, rows: Vec<Wide>) -> usize;

    /// The same in a flattened field.
    #[rpc(tool)]
    fn flattened(&mut self, flat: Flat) -> usize;

    /// The same in an internally tagged enum.
    #[rpc(tool)]
    fn tagged(&mut self, tagged: Tagged, note: Option<String>) -> usize;

    /// A recursive enum without tags.
    #[rpc(tool)]
    fn untagged(&self, trees: Vec<Tree>) -> usize;

    /// JSON of any form.
    #[rpc(tool)]
    fn any(&self, values: Vec<Value>) -> usize;

    /// A text of `bytes` letters, which differs after each change.
    #[rpc(live)]
    fn text(&self, id: String, bytes: usize) -> String;

    /// This many texts of a thousand characters, each of which takes six bytes in JSON.
    fn texts(&self, count: usize) -> Vec<String>;

    /// Changes all texts, and emits an event of `bytes` letters.
    fn change(&mut self, cx: &ShapesContext, bytes: usize);
}

/// The same without a log.
#[traitwire::service(prefix = "plain", validate)]
trait Plain: Send + Sync {
    /// Keeps its arguments for a while.
    #[rpc(read_only, tool)]
    async fn keep(&self, rows: Vec<Wide>, #[rpc(default)] seconds: u64) -> RpcResult<usize>;

    #[rpc(read_only)]
    async fn distinct(&self, numbers: std::collections::BTreeSet<u64>) -> RpcResult<usize>;

    /// Sends texts of `bytes` letters without end, and is always one ahead.
    #[rpc(read_only)]
    async fn download(&self, bytes: usize) -> RpcResult<RpcStream<String>>;
}

/// `{}` is a valid one, and takes half a kilobyte.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
struct Wide {
    key: Option<String>,
    first: Option<Quarter>,
    second: Option<Quarter>,
    third: Option<Quarter>,
    fourth: Option<Quarter>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Quarter {
    name: String,
    street: String,
    city: String,
    region: String,
    country: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Flat {
    #[serde(flatten)]
    inner: Rows,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Rows {
    rows: Vec<Wide>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Tagged {
    Rows { rows: Vec<Wide> },
    Nothing,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
enum Tree {
    Leaf(u64),
    Branch(Vec<Tree>),
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    changes: u64,
}

impl Shapes for State {
    fn listed(&self, rows: Vec<Wide>) -> usize {
        rows.len()
    }

    fn flattened(&mut self, flat: Flat) -> usize {
        flat.inner.rows.len()
    }

    fn tagged(&mut self, tagged: Tagged, _note: Option<String>) -> usize {
        match tagged {
            Tagged::Rows { rows } => rows.len(),
            Tagged::Nothing => 0,
        }
    }

    fn untagged(&self, trees: Vec<Tree>) -> usize {
        trees.len()
    }

    fn any(&self, values: Vec<Value>) -> usize {
        values.len()
    }

    fn text(&self, _id: String, bytes: usize) -> String {
        (self.changes % 10).to_string().repeat(bytes)
    }

    fn texts(&self, count: usize) -> Vec<String> {
        vec!["\u{1}".repeat(1_000); count]
    }

    fn change(&mut self, cx: &ShapesContext, bytes: usize) {
        self.changes += 1;
        cx.emit("e".repeat(bytes));
    }
}

struct Keeper;

#[traitwire::service]
impl Plain for Keeper {
    async fn keep(&self, rows: Vec<Wide>, seconds: u64) -> RpcResult<usize> {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        Ok(rows.len())
    }

    async fn distinct(&self, numbers: std::collections::BTreeSet<u64>) -> RpcResult<usize> {
        Ok(numbers.len())
    }

    async fn download(&self, bytes: usize) -> RpcResult<RpcStream<String>> {
        Ok(stream::generate(async move |items| {
            loop {
                items.send("d".repeat(bytes)).await?;
            }
        }))
    }
}

fn forget_budget(limits: Limits) -> Limits {
    match setting("forget") {
        None => limits,
        Some("bodies") => limits.total_body_bytes(UNLIMITED),
        Some("connections") => limits.connection_bytes(UNLIMITED),
        Some("decoded") => limits.decoded_bytes(UNLIMITED),
        Some("streams") => limits.total_stream_bytes(UNLIMITED),
        Some("replies") => limits.unread_reply_bytes(UNLIMITED).reply_bytes(UNLIMITED).single_reply_bytes(UNLIMITED),
        Some(other) => panic!("there is no budget `{other}`"),
    }
}

fn main() -> std::process::ExitCode {
    ShapesReplica::program(State::default)
        .setting("forget", "The budget to which nothing is charged")
        .limits(forget_budget)
        .beside(PlainServer::new(Keeper))
        .run()
}
