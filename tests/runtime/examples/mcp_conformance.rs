//! Serves the tools that the MCP conformance suite calls by name, as far as a trait can express them. `.ci/mcp` runs
//! the suite. The first line on standard output is the URL of the server.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{HttpServer, RpcError, RpcResult};

/// Why a tool fails.
#[derive(Serialize, Deserialize, JsonSchema)]
enum ToolError {
    /// The suite has asked for an error.
    Requested,
    /// The call itself has failed.
    Rpc(RpcError),
}

impl From<RpcError> for ToolError {
    fn from(error: RpcError) -> Self {
        Self::Rpc(error)
    }
}

/// Has the tools of the conformance suite.
#[traitwire::service(prefix = "test")]
trait Conformance: Send + Sync {
    /// Returns a text.
    #[rpc(tool, read_only)]
    async fn simple_text(&self) -> RpcResult<String>;
    /// Always fails.
    #[rpc(tool)]
    async fn error_handling(&self) -> Result<String, ToolError>;
    /// Does nothing. The suite checks that the response has no log message.
    #[rpc(tool)]
    async fn logging_tool(&self) -> RpcResult<()>;
    /// Does nothing. The suite checks that the response has no request to the client.
    #[rpc(tool)]
    async fn streaming_elicitation(&self) -> RpcResult<()>;
    /// Is not a tool, so `/mcp` neither lists nor calls it.
    async fn unmarked(&self) -> RpcResult<()>;
}

struct Tools;

#[traitwire::async_trait]
impl Conformance for Tools {
    async fn simple_text(&self) -> RpcResult<String> {
        Ok("a text".to_owned())
    }

    async fn error_handling(&self) -> Result<String, ToolError> {
        Err(ToolError::Requested)
    }

    async fn logging_tool(&self) -> RpcResult<()> {
        Ok(())
    }

    async fn streaming_elicitation(&self) -> RpcResult<()> {
        Ok(())
    }

    async fn unmarked(&self) -> RpcResult<()> {
        Ok(())
    }
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("http://{}", listener.local_addr()?);
    HttpServer::new(ConformanceServer::new(Tools)).serve(listener, std::future::pending()).await
}
