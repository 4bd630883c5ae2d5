//! A hidden variant must not be serialized.

use serde::Serialize;
use traitwire::ServiceError;

#[derive(Serialize, ServiceError)]
enum StoreError {
    #[rpc(code = "internal", hidden)]
    Database(String),
}

fn main() {}
