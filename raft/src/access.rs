//! Which calls a node accepts: the role and the name of the caller, and where it may come from.

pub(crate) mod caller_name;
pub(crate) mod exposure;
pub(crate) mod permissions;
