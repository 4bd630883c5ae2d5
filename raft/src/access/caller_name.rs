//! The name of the caller, as commands and queries see it, and how it gets from one node to another.
//!
//! The caller in an entry comes from a certificate, a bearer token or a layer. A node that forwards a call names the
//! caller in a header, which counts only with the certificate of a node. Without certificates, the layers of the leader
//! recognize the caller again by its own headers.

use percent_encoding::{NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};
use traitwire::http::{HeaderMap, HeaderName, HeaderValue};
use traitwire::{CallContext, CallOptions};

use crate::Caller;
use crate::rules;

static CALLER: HeaderName = HeaderName::from_static("x-traitwire-caller");

/// The longest name of a caller. Each command has it in its entry.
pub const CALLER_BYTES_MAX: usize = 1_024;

/// The name of the caller of the call that this task serves. If a node has forwarded the call, this is the name of the
/// original caller. `None` if the caller is unknown, or is a node that names none.
pub(crate) fn current(cluster: &str) -> Option<String> {
    let context = CallContext::current()?;
    let proven = match Caller::from_extensions(&context.extensions, cluster).as_deref() {
        Some(Caller::Admin(name) | Caller::Client(name)) => Some(name.clone()),
        // A node names the caller whose call it forwards.
        Some(Caller::Node(_)) => name_in_header(&context.headers),
        None => None,
    };
    rules::calls::caller_name(proven, || name_in_header(&context.headers))
}

/// The same in a test, which has no cluster and so no certificates. Only a layer can have recognized the caller.
pub(crate) fn current_without_cluster() -> Option<String> {
    current("")
}

/// The name that [`pass_on`] has put into the headers.
fn name_in_header(headers: &HeaderMap) -> Option<String> {
    let encoded = headers.get(&CALLER)?;
    let name = percent_decode(encoded.as_bytes()).decode_utf8().ok()?;
    Some(name.into_owned())
}

/// The options of a forwarded call that name the current caller to another node. `None` if the caller has no name.
pub(crate) fn pass_on(cluster: &str) -> Option<CallOptions> {
    let name = utf8_percent_encode(&current(cluster)?, NON_ALPHANUMERIC).to_string();
    Some(CallOptions::new().header(CALLER.clone(), HeaderValue::try_from(name).ok()?))
}

#[cfg(test)]
mod tests {
    use traitwire::Call;

    use super::*;

    #[tokio::test]
    async fn only_a_node_can_name_another_caller() {
        let ada = || Some(Caller::Client("ada".to_owned()));
        for (caller, header, expected) in [
            (None, Some("bob"), None),
            (ada(), Some("bob"), Some("ada")),
            (ada(), None, Some("ada")),
            (Some(Caller::Admin("root".to_owned())), Some("bob"), Some("root")),
            (Some(Caller::Node(2)), Some("b%C3%B6b"), Some("böb")),
            (Some(Caller::Node(2)), None, None),
        ] {
            let mut call = Call::new("jobs.take", "{}");
            caller.into_iter().for_each(|caller| call.set_extension(caller));
            header.into_iter().for_each(|name| call.set_header(CALLER.clone(), HeaderValue::from_static(name)));
            assert_eq!(CallContext::from(&call).scope(async { current("jobs") }).await.as_deref(), expected);
        }
    }
}
