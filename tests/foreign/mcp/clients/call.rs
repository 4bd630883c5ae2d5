//! Lists and calls tools with rmcp. `call_tools` in ../shapes.py describes the input and the output.

use rmcp::model::{CallToolRequestParams, ClientConfig, ProtocolVersion};
use rmcp::service::{ClientLifecycleMode, ClientServiceExt};
use rmcp::transport::StreamableHttpClientTransport;
use serde_json::{Value, from_value, json};
use tracing_subscriber::filter::LevelFilter;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().with_max_level(LevelFilter::WARN).with_writer(std::io::stderr).init();
    let mut input: Value = serde_json::from_reader(std::io::stdin())?;
    let revision: ProtocolVersion = from_value(input["revision"].take())?;
    let lifecycle = if revision == ProtocolVersion::V_2026_07_28 {
        ClientLifecycleMode::Discover { preferred_versions: vec![revision.clone()] }
    } else {
        ClientLifecycleMode::Initialize
    };
    let transport = StreamableHttpClientTransport::from_uri(from_value::<String>(input["url"].take())?);
    let client =
        ClientConfig::default().with_protocol_version(revision).serve_with_lifecycle(transport, lifecycle).await?;
    let tools = client.list_all_tools().await?;
    let mut results = Vec::new();
    for call in from_value::<Vec<CallToolRequestParams>>(input["calls"].take())? {
        results.push(client.call_tool(call).await?);
    }
    let server = client.peer_info().ok_or("the server has not described itself")?;
    println!("{}", json!({ "revision": server.protocol_version, "tools": tools, "results": results }));
    client.cancel().await?;
    Ok(())
}
