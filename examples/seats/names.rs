//! The bound on the name of a guest, which all releases share.

use traitwire::{RpcError, RpcResult};

const NAME_BYTES_MAX: usize = 4_096;

pub(crate) fn check_name(name: &str) -> RpcResult<()> {
    if name.len() > NAME_BYTES_MAX {
        return Err(RpcError::invalid_argument(format!("`name` must have at most {NAME_BYTES_MAX} bytes")));
    }
    Ok(())
}
