//! Serves a method for every shape of message. `.ci/foreign` generates clients from its documents and calls it with
//! them. The first line on standard output is the URL of the server.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use traitwire::{DocumentInfo, HttpServer, RpcError, RpcResult};

/// A point in the plane.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Point {
    x: f64,
    y: f64,
}

/// A tree, which contains itself.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Tree {
    value: i64,
    children: Vec<Tree>,
    next: Option<Box<Tree>>,
}

/// One page of many.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Page<T> {
    items: Vec<T>,
    /// Where the next page begins.
    next: Option<u64>,
}

/// Numbers of several sizes.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Numbers {
    byte: u8,
    signed: i64,
    unsigned: u64,
    real: f64,
    #[schemars(range(max = 100))]
    percent: u32,
}

/// Lists, tuples and maps.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Collections {
    lists: Vec<Vec<i64>>,
    pair: (u8, String),
    three: [bool; 3],
    names: BTreeMap<String, Point>,
    /// A map whose keys are numbers.
    balances: BTreeMap<u64, i64>,
}

/// Fields that may be absent or null, and fields with unusual names.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Fields {
    maybe: Option<String>,
    maybe_point: Option<Point>,
    #[serde(default)]
    retries: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    /// Any JSON.
    any: Value,
    #[serde(rename = "type")]
    kind: String,
    #[serde(rename = "with-dash")]
    with_dash: bool,
    letter: char,
}

/// The fields of others among its own.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Flat {
    id: String,
    #[serde(flatten)]
    point: Point,
}

/// Its own fields and any others.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Open {
    id: String,
    #[serde(flatten)]
    counts: BTreeMap<String, u32>,
}

/// A list with a name.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Route(Vec<Point>);

/// An enum without fields.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Color {
    /// Like the sky.
    Blue,
    DarkRed,
}

/// An enum whose variants are named by a key.
#[derive(Serialize, Deserialize, JsonSchema)]
enum External {
    Nothing,
    Plain,
    /// A point.
    At(Point),
    Line {
        from: Point,
        to: Point,
    },
    Pair(u8, u8),
}

/// An enum with a tag among the fields.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Internal {
    Circle { radius: f64 },
    Empty,
}

/// An enum with a tag beside the content.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", content = "value")]
enum Adjacent {
    At(Point),
    Many(Vec<i64>),
    Empty,
}

/// An enum without a tag.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
enum Untagged {
    Number(i64),
    Text(String),
    Point(Point),
}

/// A message without fields.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Nothing {}

/// Why a division fails.
#[derive(Serialize, Deserialize, JsonSchema)]
enum DivisionError {
    /// The divisor is 0.
    ByZero,
    /// The result has a remainder.
    Remainder { remainder: i64 },
    /// The call itself has failed.
    Rpc(RpcError),
}

impl From<RpcError> for DivisionError {
    fn from(error: RpcError) -> Self {
        Self::Rpc(error)
    }
}

/// Has a method for every shape of message. Most return what they are given.
#[traitwire::service(prefix = "shape")]
trait Shape: Send + Sync {
    /// Returns a tree.
    #[rpc(read_only, tool)]
    async fn tree(&self, tree: Tree) -> RpcResult<Tree>;
    /// Returns a page of points.
    #[rpc(read_only, tool)]
    async fn points(&self, page: Page<Point>) -> RpcResult<Page<Point>>;
    /// Returns a page of trees.
    #[rpc(read_only, tool)]
    async fn trees(&self, page: Page<Tree>) -> RpcResult<Page<Tree>>;
    /// Returns numbers.
    #[rpc(read_only, tool)]
    async fn numbers(&self, numbers: Numbers) -> RpcResult<Numbers>;
    /// Returns collections.
    #[rpc(read_only, tool)]
    async fn collections(&self, collections: Collections) -> RpcResult<Collections>;
    /// Returns fields.
    #[rpc(read_only, tool)]
    async fn fields(&self, fields: Fields) -> RpcResult<Fields>;
    /// Returns a flattened struct.
    #[rpc(read_only, tool)]
    async fn flat(&self, flat: Flat) -> RpcResult<Flat>;
    /// Returns a flattened map.
    #[rpc(read_only, tool)]
    async fn open(&self, open: Open) -> RpcResult<Open>;
    /// Returns a list.
    #[rpc(read_only, tool)]
    async fn route(&self, route: Route) -> RpcResult<Route>;
    /// Returns a color.
    #[rpc(read_only, tool)]
    async fn color(&self, color: Color) -> RpcResult<Color>;
    /// Returns an externally tagged enum.
    #[rpc(read_only, tool)]
    async fn external(&self, value: External) -> RpcResult<External>;
    /// Returns an internally tagged enum.
    #[rpc(read_only, tool)]
    async fn internal(&self, value: Internal) -> RpcResult<Internal>;
    /// Returns an adjacently tagged enum.
    #[rpc(read_only, tool)]
    async fn adjacent(&self, value: Adjacent) -> RpcResult<Adjacent>;
    /// Returns an untagged enum.
    #[rpc(read_only, tool)]
    async fn untagged(&self, value: Untagged) -> RpcResult<Untagged>;
    /// Returns an object without fields.
    #[rpc(read_only, tool)]
    async fn nothing(&self, nothing: Nothing) -> RpcResult<Nothing>;
    /// Takes nothing and returns a flag.
    #[rpc(read_only, tool)]
    async fn flag(&self) -> RpcResult<bool>;
    /// Takes nothing and returns nothing.
    #[rpc(tool)]
    async fn touch(&self) -> RpcResult<()>;
    /// Takes several parameters and returns a text.
    #[rpc(read_only, tool)]
    async fn repeat(&self, text: String, times: Option<u8>) -> RpcResult<String>;
    /// Returns the numbers from `first` to `last`.
    #[rpc(read_only, tool)]
    async fn range(&self, first: u8, last: u8) -> RpcResult<Vec<u8>>;
    /// Returns the length of a text, or nothing if it is empty.
    #[rpc(read_only, tool)]
    async fn length(&self, text: String, limit: u64) -> RpcResult<Option<u64>>;
    /// Divides a number, or returns an error of its own.
    #[rpc(tool)]
    async fn divide(&self, dividend: i64, divisor: i64) -> Result<i64, DivisionError>;
}

struct Mirror;

macro_rules! mirror {
    ($($method:ident: $message:ty),* $(,)?) => {
        #[traitwire::async_trait]
        impl Shape for Mirror {
            $(async fn $method(&self, message: $message) -> RpcResult<$message> {
                Ok(message)
            })*

            async fn flag(&self) -> RpcResult<bool> {
                Ok(true)
            }

            async fn touch(&self) -> RpcResult<()> {
                Ok(())
            }

            async fn repeat(&self, text: String, times: Option<u8>) -> RpcResult<String> {
                Ok(text.repeat(times.unwrap_or(2).into()))
            }

            async fn range(&self, first: u8, last: u8) -> RpcResult<Vec<u8>> {
                Ok((first..=last).collect())
            }

            async fn length(&self, text: String, limit: u64) -> RpcResult<Option<u64>> {
                Ok(Some(text.len() as u64).filter(|length| *length > 0).map(|length| length.min(limit)))
            }

            async fn divide(&self, dividend: i64, divisor: i64) -> Result<i64, DivisionError> {
                match dividend.checked_rem(divisor) {
                    Some(0) => Ok(dividend / divisor),
                    Some(remainder) => Err(DivisionError::Remainder { remainder }),
                    None => Err(DivisionError::ByZero),
                }
            }
        }
    };
}

mirror!(
    tree: Tree, points: Page<Point>, trees: Page<Tree>, numbers: Numbers, collections: Collections, fields: Fields,
    flat: Flat, open: Open, route: Route, color: Color, external: External, internal: Internal, adjacent: Adjacent,
    untagged: Untagged, nothing: Nothing,
);

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    println!("{url}");
    let info = DocumentInfo::new().title("Every shape").version("1.2.3").server(url);
    HttpServer::new(ShapeServer::new(Mirror)).document_info(info).serve(listener, std::future::pending()).await
}
