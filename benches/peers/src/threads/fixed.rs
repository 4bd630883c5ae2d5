//! A bare hyper server on one thread, which reads each request and returns fixed JSON: the limit for a lone call.

use anyhow::Result;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, header};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use crate::harness::block_on;

/// As long as the store's reply to a get of 64 bytes.
const REPLY: &str =
    r#"{"value":"vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv","version":1,"err":null}"#;

/// Prints its URL, and serves until the process ends.
pub fn serve() -> Result<()> {
    block_on(0, async {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        println!("http://{}", listener.local_addr()?);
        loop {
            let (socket, _) = listener.accept().await?;
            socket.set_nodelay(true)?;
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service_fn(respond)));
        }
    })
}

async fn respond(request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
    request.into_body().collect().await?;
    let json = header::HeaderValue::from_static("application/json");
    Ok(Response::builder().header(header::CONTENT_TYPE, json).body(Full::from(REPLY))?)
}
