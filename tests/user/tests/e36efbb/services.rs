//! FROZEN: never edit. Services with every option of e36efbb, and their implementations.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, RpcResult, RpcStream, ServiceError, stream};
use traitwire_raft::rsm::ApplyContext;

pub mod renamed {
    pub use traitwire as runtime;
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Book {
    pub title: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Arrival {
    pub number: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema, ServiceError)]
pub enum LendError {
    /// The library has no such book.
    #[rpc(code = "not_found")]
    NoBook,
    #[rpc(code = "failed_precondition", not_executed)]
    AlreadyLent { days: u32 },
    #[rpc(transparent)]
    Call(RpcError),
}

/// An error with `From<RpcError>` and no codes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum PlainError {
    Closed,
    Call(String),
}

impl From<RpcError> for PlainError {
    fn from(error: RpcError) -> Self {
        Self::Call(error.message().to_owned())
    }
}

/// Lends books.
#[traitwire::service(prefix = "library", compat = "full", reserved("library.burn", "burn"))]
pub trait PublicLibrary: Send + Sync {
    /// Finds books.
    #[rpc(read_only, timeout = "1m", retry = 3, hedge = "20ms")]
    async fn search(
        &self,
        /// The words to look for.
        #[rpc(name = "q")]
        words: String,
        #[rpc(default = 10)]
        #[schemars(range(min = 1, max = 50))]
        limit: u32,
        #[rpc(default)] offset: u32,
        language: Option<String>,
    ) -> RpcResult<String>;

    #[rpc(name = "add", aliases("library.insert", "insert"), idempotent, detach = false)]
    async fn add_book(&self, book: Book) -> RpcResult<Book>;

    #[rpc(timeout = "90s")]
    async fn lend(&self, title: String) -> Result<Book, LendError>;

    #[rpc(read_only, detach, urgent)]
    async fn count(&self) -> RpcResult<u64>;

    #[rpc(deprecated = "use count")]
    async fn size(&self) -> RpcResult<u64> {
        self.count().await
    }

    #[deprecated(note = "it never opens")]
    async fn enter(&self) -> Result<(), PlainError> {
        Err(PlainError::Closed)
    }

    #[rpc(read_only, resume(after = number), heartbeat = "5s")]
    async fn arrivals(&self, #[rpc(default)] after: u64) -> RpcResult<RpcStream<Arrival>>;

    async fn pages(&self, book: Book) -> Result<RpcStream<u32>, LendError>;

    async fn r#type(&self, r#in: String) -> RpcResult<String> {
        Ok(r#in)
    }

    #[cfg(any())]
    async fn absent(&self, unknown: NoSuchType) -> RpcResult<()>;
}

pub struct Shelf;

#[traitwire::service]
impl PublicLibrary for Shelf {
    async fn search(&self, words: String, limit: u32, offset: u32, language: Option<String>) -> RpcResult<String> {
        Ok(format!("{words} {limit} {offset} {language:?}"))
    }

    async fn add_book(&self, book: Book) -> RpcResult<Book> {
        Ok(book)
    }

    async fn lend(&self, title: String) -> Result<Book, LendError> {
        match title.as_str() {
            "Emma" => Ok(Book { title }),
            "Dune" => Err(LendError::AlreadyLent { days: 3 }),
            "" => Err(RpcError::invalid_argument("the title is empty").into()),
            _ => Err(LendError::NoBook),
        }
    }

    async fn count(&self) -> RpcResult<u64> {
        Ok(2)
    }

    async fn arrivals(&self, after: u64) -> RpcResult<RpcStream<Arrival>> {
        Ok(stream::generate(async move |items| {
            for number in after + 1..=3 {
                items.send(Arrival { number }).await?;
            }
            Ok(())
        }))
    }

    async fn pages(&self, book: Book) -> Result<RpcStream<u32>, LendError> {
        self.lend(book.title).await?;
        Ok(stream::generate(async |items| items.send(1).await))
    }
}

#[traitwire::service(name = "staff", compat = "none", internal, crate = "crate::e36efbb::services::renamed::runtime")]
pub trait Staff: Send + Sync {
    async fn greet(&self, first: String, last: String) -> RpcResult<String>;
}

#[traitwire::async_trait]
impl Staff for Shelf {
    async fn greet(&self, first: String, last: String) -> RpcResult<String> {
        Ok(format!("{first} {last}"))
    }
}

#[traitwire::service]
pub trait Bare: Send + Sync {
    async fn ping(&self) -> RpcResult<()>;
}

#[traitwire::service]
impl Bare for Shelf {
    async fn ping(&self) -> RpcResult<()> {
        Ok(())
    }
}

fn check_title(title: &str) -> RpcResult<()> {
    if title.is_empty() { Err(RpcError::invalid_argument("the title is empty")) } else { Ok(()) }
}

#[traitwire::service(prefix = "stock", compat = "backward", replicated)]
pub trait Stock {
    #[rpc(aliases("stock.buy"))]
    fn add(&mut self, #[rpc(check = check_title)] title: &str, #[rpc(name = "n", default = 1)] copies: u32) -> u32;

    fn take(&mut self, book: Book) -> Result<u32, LendError>;

    #[rpc(name = "stamp", timeout = "1m")]
    fn revision(&mut self, cx: &ApplyContext) -> RpcResult<u64>;

    fn clear(&mut self);

    fn copies(&self, title: &str) -> Option<u32>;

    fn titles(&self, _cx: &ApplyContext) -> RpcResult<Vec<String>>;
}

#[derive(Default, Serialize, Deserialize)]
pub struct Copies(pub BTreeMap<String, u32>);

impl Stock for Copies {
    fn add(&mut self, title: &str, copies: u32) -> u32 {
        let count = self.0.entry(title.to_owned()).or_default();
        *count += copies;
        *count
    }

    fn take(&mut self, book: Book) -> Result<u32, LendError> {
        self.0.remove(&book.title).ok_or(LendError::NoBook)
    }

    fn revision(&mut self, cx: &ApplyContext) -> RpcResult<u64> {
        Ok(cx.revision())
    }

    fn clear(&mut self) {
        self.0.clear();
    }

    fn copies(&self, title: &str) -> Option<u32> {
        self.0.get(title).copied()
    }

    fn titles(&self, _cx: &ApplyContext) -> RpcResult<Vec<String>> {
        Ok(self.0.keys().cloned().collect())
    }
}

#[traitwire::service(prefix = "visits", replicated)]
pub trait Visits {
    fn visit(&mut self) -> u64;
}

impl Visits for u64 {
    fn visit(&mut self) -> u64 {
        *self += 1;
        *self
    }
}
