//! Which calls a node accepts: the role and the name of the caller.

pub(crate) mod caller_name;
pub(crate) mod permissions;
