//! The marks beside the name of a service or a method.

use super::escape;
use crate::documents::keys::takes_key;
use crate::documents::text::call_option_badges;
use crate::node_services::{is_for_admins, is_for_nodes};
use crate::{Catalogue, Compat, Idempotency, MethodDescriptor, ServiceDescriptor};

/// A property of a service or a method in a few words.
pub(super) struct Badge {
    /// The CSS class, which gives it its colour.
    class: &'static str,
    text: String,
}

impl Badge {
    fn new(class: &'static str, text: impl Into<String>) -> Self {
        Self { class, text: text.into() }
    }

    pub(super) fn plain(text: impl Into<String>) -> Self {
        Self::new("plain", text)
    }
}

pub(super) fn compat_badge(service: &ServiceDescriptor) -> Badge {
    match service.compat {
        Compat::Full => Badge::new("compat", "full compatibility"),
        Compat::Backward => Badge::new("compat", "backward compatible"),
        Compat::None => Badge::new("loose", "no compatibility promised"),
    }
}

impl Catalogue {
    /// The properties of a method, the most important first.
    pub(super) fn method_badges(&self, service: &ServiceDescriptor, method: &MethodDescriptor) -> Vec<Badge> {
        let mut badges = vec![match method.idempotency {
            Idempotency::None => Badge::new("changes", "changes state"),
            Idempotency::Idempotent => Badge::new("idempotent", "idempotent"),
            Idempotency::ReadOnly => Badge::new("read", "read only"),
        }];
        if let Some(stream) = method.stream {
            badges.push(Badge::new("stream", if stream.resume.is_some() { "resumable stream" } else { "stream" }));
        }
        if method.takes_stream {
            badges.push(Badge::new("stream", "takes a stream"));
        }
        // Only the nodes of a cluster have roles. Any other server leaves that to its layers.
        if self.services().iter().any(|service| service.is_replicated) {
            badges.push(callers_badge(service, method));
        }
        if let Some(name) = self.tool_name(method) {
            badges.push(Badge::new("tool", format!("tool {name}")));
        }
        if takes_key(service, method) {
            badges.push(Badge::plain("takes an idempotency key"));
        }
        if method.deprecated.is_some() {
            badges.push(Badge::new("deprecated", "deprecated"));
        }
        badges.extend(call_option_badges(method).into_iter().map(Badge::plain));
        badges.extend(method.aliases.iter().map(|alias| Badge::plain(format!("also {alias}"))));
        badges
    }
}

/// Who may call a method on a secured node. An admin may do all that a client may.
fn callers_badge(service: &ServiceDescriptor, method: &MethodDescriptor) -> Badge {
    let is_for_viewers = method.is_read_only() || service.prefix == "backup";
    if is_for_nodes(method.name) {
        Badge::new("restricted", "for nodes")
    } else if is_for_admins(method.name) {
        Badge::new("restricted", if is_for_viewers { "for admins and viewers" } else { "for admins" })
    } else {
        Badge::plain(if is_for_viewers { "for clients and viewers" } else { "for clients" })
    }
}

pub(super) fn badges(badges: &[Badge]) -> String {
    let item = |Badge { class, text }: &Badge| format!("<li class=\"{class}\">{}</li>", escape(text));
    format!("<ul class=\"badges\">{}</ul>", badges.iter().map(item).collect::<String>())
}
