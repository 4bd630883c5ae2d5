//! What the API descriptions say about idempotency keys.

use std::time::Duration;

use crate::{MethodDescriptor, ServiceDescriptor};

/// Whether `method` is a command of a replicated service. Other methods ignore keys.
pub(super) fn takes_key(service: &ServiceDescriptor, method: &MethodDescriptor) -> bool {
    service.is_replicated && !method.is_read_only()
}

/// How long the keys of `method` are kept, in seconds, if it takes any.
pub(super) fn keep_seconds(service: &ServiceDescriptor, method: &MethodDescriptor) -> Option<u64> {
    takes_key(service, method).then_some(service.keep_keys.as_secs())
}

/// A paragraph for callers by HTTP, if the service has commands.
pub(super) fn http_note(service: &ServiceDescriptor) -> Option<String> {
    let names = KeyNames { key: "Idempotency-Key", replayed: "Idempotent-Replayed", lifetime: "Idempotency-Lifetime" };
    note(service, "header", names)
}

/// The same for `.proto` files. gRPC libraries accept only names in lower case.
pub(super) fn proto_note(service: &ServiceDescriptor) -> Option<String> {
    let names = KeyNames { key: "idempotency-key", replayed: "idempotent-replayed", lifetime: "idempotency-lifetime" };
    note(service, "metadata", names)
}

/// The names of the headers for idempotency keys, as one protocol spells them.
struct KeyNames {
    key: &'static str,
    replayed: &'static str,
    lifetime: &'static str,
}

/// The paragraph that explains idempotency keys, or `None` if no method of the service takes one. `carrier` is what the
/// protocol calls a header.
fn note(service: &ServiceDescriptor, carrier: &str, names: KeyNames) -> Option<String> {
    if !service.methods.iter().any(|method| takes_key(service, method)) {
        return None;
    }
    let KeyNames { key, replayed, lifetime } = names;
    let kept = in_words(service.keep_keys);
    Some(format!(
        "To retry a method that changes state safely, send the {carrier} `{key}` (1 to 255 bytes).\n\
         Calls with the same key run once, and a repetition gets the first reply with `{replayed}: true`.\n\
         Keys are kept for {kept}. `{lifetime}`, in seconds, shortens that."
    ))
}

/// A duration in the largest unit that divides it: 7,200 s is `2 hours`, and 5,400 s is `90 minutes`.
pub(super) fn in_words(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let mut units = [(86_400, "day"), (3_600, "hour"), (60, "minute")].into_iter();
    let (size, unit) = units.find(|(size, _)| seconds.is_multiple_of(*size)).unwrap_or((1, "second"));
    let count = seconds / size;
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {unit}{plural}")
}
