//! gRPC, gRPC-Web, Connect in binary, HTTP/2, and streams from callers. `.ci/grpc` has the clients of others.

mod browsers;
mod calls;
mod client_streams;
mod conformance;
mod http2;
mod idempotency;
mod lab;
mod numbers;
mod unfinished;
mod zeros;
