//! All ways to make a call: how each is served and called.

use std::io::Write;
use std::net::SocketAddr;

use anyhow::Result;
use clap::ValueEnum;
use tokio::net::TcpListener;

use super::{call, call_with_each, frames, handwritten, jsonrpsee, tarpc, tonic, traitwire};
use crate::harness::load::Timing;
use crate::harness::sample::Sample;

/// A way to make a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Peer {
    /// This project: generated code over HTTP.
    Traitwire,
    /// The same over a WebSocket.
    TraitwireWebsocket,
    /// axum and reqwest by hand.
    Handwritten,
    /// gRPC.
    Tonic,
    /// tonic's client with our server.
    TraitwireGrpc,
    /// gRPC with a connection for each worker.
    TonicConnections,
    /// The same with our server.
    TraitwireGrpcConnections,
    /// gRPC with replies of 100 messages.
    TonicLists,
    /// The same with our server.
    TraitwireGrpcLists,
    /// JSON-RPC over HTTP.
    JsonrpseeHttp,
    /// JSON-RPC over a WebSocket.
    JsonrpseeWebsocket,
    /// tarpc with JSON.
    TarpcJson,
    /// tarpc with bincode.
    TarpcBincode,
    /// Lines of JSON on a TCP connection, which is the limit.
    Frames,
}

impl Peer {
    /// Its name on the command line and in the table.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// The way of ours that it is compared with.
    pub fn ours(self) -> Self {
        match self {
            Self::TonicLists | Self::TraitwireGrpcLists => Self::TraitwireGrpcLists,
            Self::TonicConnections | Self::TraitwireGrpcConnections => Self::TraitwireGrpcConnections,
            _ => Self::Traitwire,
        }
    }

    /// Says where it listens and serves until the process ends.
    pub async fn serve(self) -> Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        writeln!(std::io::stdout(), "{}", listener.local_addr()?)?;
        match self {
            Self::Traitwire
            | Self::TraitwireWebsocket
            | Self::TraitwireGrpc
            | Self::TraitwireGrpcConnections
            | Self::TraitwireGrpcLists => traitwire::serve(listener).await,
            Self::Handwritten => handwritten::serve(listener).await,
            Self::Tonic | Self::TonicConnections | Self::TonicLists => tonic::serve(listener).await,
            Self::JsonrpseeHttp | Self::JsonrpseeWebsocket => jsonrpsee::serve(listener).await,
            Self::TarpcJson => tarpc::serve_json(listener).await,
            Self::TarpcBincode => tarpc::serve_bincode(listener).await,
            Self::Frames => frames::serve(listener).await,
        }
    }

    /// Calls the server at this address, whose process has this id.
    pub async fn measure(self, at: SocketAddr, server: u32, concurrency: usize, time: Timing) -> Result<Sample> {
        match self {
            Self::Traitwire => call(traitwire::connect(at, 0), server, concurrency, time).await,
            Self::TraitwireWebsocket => call(traitwire::connect(at, 1), server, concurrency, time).await,
            Self::Handwritten => call(handwritten::connect(at)?, server, concurrency, time).await,
            Self::Tonic | Self::TraitwireGrpc => {
                call(tonic::connect(at, false).await?, server, concurrency, time).await
            }
            Self::TonicConnections | Self::TraitwireGrpcConnections => {
                let mut clients = Vec::new();
                for _ in 0..concurrency {
                    clients.push(tonic::connect(at, false).await?);
                }
                call_with_each(clients, server, time).await
            }
            Self::TonicLists | Self::TraitwireGrpcLists => {
                call(tonic::connect(at, true).await?, server, concurrency, time).await
            }
            Self::JsonrpseeHttp => call(jsonrpsee::connect_http(at)?, server, concurrency, time).await,
            Self::JsonrpseeWebsocket => call(jsonrpsee::connect_websocket(at).await?, server, concurrency, time).await,
            Self::TarpcJson => call(tarpc::connect_json(at).await?, server, concurrency, time).await,
            Self::TarpcBincode => call(tarpc::connect_bincode(at).await?, server, concurrency, time).await,
            Self::Frames => call(frames::connect(at).await?, server, concurrency, time).await,
        }
    }
}
