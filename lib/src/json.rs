//! Messages as JSON: what a type accepts and produces is exactly what its schema says.

pub(crate) mod decode;
pub(crate) mod encode;
pub(crate) mod verbatim;

use crate::error::{RpcError, RpcResult};

/// The JSON of arguments as text. Once checked as a whole, it needs no further check for each string in it.
pub fn text(arguments: &[u8]) -> RpcResult<&str> {
    std::str::from_utf8(arguments)
        .map_err(|error| RpcError::invalid_argument(format!("the arguments are not valid UTF-8: {error}")))
}
