//! How a cluster client that cannot reach the leader asks another node to forward `rsm.open_session` and `rsm.submit`.
//!
//! The command keeps its request id on the way, so it may be repeated whichever node a load balancer picks.

use traitwire::CallOptions;
use traitwire::http::{HeaderName, HeaderValue};

pub static FORWARD: HeaderName = HeaderName::from_static("x-traitwire-forward");

pub fn options() -> CallOptions {
    CallOptions::new().header(FORWARD.clone(), HeaderValue::from_static("1"))
}
