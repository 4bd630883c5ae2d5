//! Which calls a node accepts: the role of the caller, and the cluster that the call is for.

pub(crate) mod caller;
pub(crate) mod caller_name;
pub(crate) mod cluster_header;
