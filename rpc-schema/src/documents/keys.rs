//! What the API descriptions say about idempotency keys.

use std::time::Duration;

use crate::{MethodDescriptor, ServiceDescriptor};

/// Whether `method` is a command of a replicated service. Other methods ignore keys.
pub(super) fn takes_key(service: &ServiceDescriptor, method: &MethodDescriptor) -> bool {
    service.is_replicated && !method.is_read_only()
}

/// How long the keys of `method` are kept, in seconds, if it takes any.
pub(super) fn keep_seconds(service: &ServiceDescriptor, method: &MethodDescriptor) -> Option<u64> {
    takes_key(service, method).then(|| service.extensions().keep_keys().as_secs())
}

/// A paragraph for callers by HTTP, if the service has commands.
pub(super) fn http_note(service: &ServiceDescriptor) -> Option<String> {
    note(service, "header", ["Idempotency-Key", "Idempotent-Replayed", "Idempotency-Lifetime"])
}

/// The same for `.proto` files. gRPC libraries accept only names in lower case.
pub(super) fn proto_note(service: &ServiceDescriptor) -> Option<String> {
    note(service, "metadata", ["idempotency-key", "idempotent-replayed", "idempotency-lifetime"])
}

fn note(service: &ServiceDescriptor, carrier: &str, [key, replayed, lifetime]: [&str; 3]) -> Option<String> {
    service.methods.iter().any(|method| takes_key(service, method)).then(|| {
        let kept = in_words(service.extensions().keep_keys());
        format!(
            "To retry a method that changes state safely, send the {carrier} `{key}` (1 to 255 bytes).\n\
             Calls with the same key run once, and a repetition gets the first reply with `{replayed}: true`.\n\
             Keys are kept for {kept}. `{lifetime}`, in seconds, shortens that."
        )
    })
}

/// A duration in the largest unit that divides it.
pub(super) fn in_words(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let mut units = [(86_400, "day"), (3_600, "hour"), (60, "minute")].into_iter();
    let (size, unit) = units.find(|(size, _)| seconds.is_multiple_of(*size)).unwrap_or((1, "second"));
    format!("{} {unit}{}", seconds / size, if seconds == size { "" } else { "s" })
}
