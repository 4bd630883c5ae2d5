//! Our store through tonic, the client that etcd is measured with. Fields that are not used are left out.

use anyhow::{Result, ensure};
use tonic::transport::{Channel, Endpoint};

use crate::harness::grpc::unary;
use crate::harness::workload::{CALL_TIME, Store};

/// The request of `Get` and of `Put`.
#[derive(Clone, PartialEq, prost::Message)]
struct Request {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
    #[prost(uint64, tag = "3")]
    version: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PutReply {
    #[prost(int32, optional, tag = "2")]
    err: Option<i32>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct GetReply {
    #[prost(string, tag = "1")]
    value: String,
    #[prost(uint64, tag = "2")]
    version: u64,
}

/// A client of one node; clones share its connection.
#[derive(Clone)]
pub struct Client(Channel);

impl Client {
    /// A client of the node at this URL.
    pub async fn connect(url: &str) -> Result<Self> {
        Ok(Self(Endpoint::from_shared(url.to_owned())?.tcp_nodelay(true).timeout(CALL_TIME).connect().await?))
    }
}

impl Store for Client {
    async fn put(&self, key: &str, value: &str, version: u64) -> Result<()> {
        let request = Request { key: key.to_owned(), value: value.to_owned(), version };
        let PutReply { err } = unary(&self.0, "/traitwire.kv.v1.Kv/Put", request).await?;
        ensure!(err.is_none(), "the version is another one");
        Ok(())
    }

    async fn get(&self, key: &str) -> Result<(String, u64)> {
        let request = Request { key: key.to_owned(), ..Request::default() };
        let GetReply { value, version } = unary(&self.0, "/traitwire.kv.v1.Kv/Get", request).await?;
        ensure!(version > 0, "there is no such key");
        Ok((value, version))
    }
}
