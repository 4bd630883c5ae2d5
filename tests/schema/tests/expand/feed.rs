//! A service whose replies are streams.

/// News.
#[service]
pub trait Feed: Send + Sync {
    /// Follows the news.
    #[rpc(read_only, resume(after = id), heartbeat = "5s")]
    async fn follow(&self, after: Option<u64>) -> RpcResult<RpcStream<News>>;

    async fn drain(&self, topic: Topic) -> Result<RpcStream<u8>, FeedError>;
}
