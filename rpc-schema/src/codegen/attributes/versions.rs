//! The options that only a replicated service has, such as `version`, `atomic` and `state`.

use syn::{Ident, LitStr, Type};

use super::{Setting, duration};
use crate::codegen::diagnostics::Diagnostics;
use crate::codegen::model::Service;

/// The options as they are written. Each has its name, for errors, and its value unless that is invalid.
#[derive(Default)]
pub(crate) struct VersionAttributes {
    version: Option<(Ident, Option<u32>)>,
    oldest: Option<(Ident, Option<u32>)>,
    /// `atomic` counts as `atomic_since = 1`.
    atomic_since: Option<(Ident, Option<u32>)>,
    state: Option<(Ident, Option<Type>)>,
    events: Option<(Ident, Option<Type>)>,
    keep_keys: Option<(Ident, Option<u64>)>,
    node_feature: Option<(Ident, Option<LitStr>)>,
}

impl VersionAttributes {
    /// Stores one of these options. The caller passes no other, so the last arm is `state`.
    pub(super) fn set(&mut self, setting: &Setting, diagnostics: &mut Diagnostics) {
        let name = setting.name.clone();
        match name.to_string().as_str() {
            "version" => self.version = Some((name, version(setting, diagnostics))),
            "oldest" => self.oldest = Some((name, version(setting, diagnostics))),
            "atomic" | "atomic_since" if self.atomic_since.is_some() => {
                diagnostics.report(name, "`atomic` is short for `atomic_since = 1`: keep one of them");
            }
            "atomic" => self.atomic_since = Some((name, setting.switch(diagnostics).filter(|is_on| *is_on).map(|_| 1))),
            "atomic_since" => self.atomic_since = Some((name, version(setting, diagnostics))),
            "events" => self.events = Some((name, setting.ty(diagnostics))),
            "keep_keys" => self.keep_keys = Some((name, setting.parsed_text(duration::lifetime_seconds, diagnostics))),
            "node_feature" => self.node_feature = Some((name, setting.text(diagnostics))),
            _ => self.state = Some((name, setting.ty(diagnostics))),
        }
    }

    /// The name of one of the options that are set.
    pub(crate) fn any(&self) -> Option<&Ident> {
        let numbers = self.version.iter().chain(&self.oldest).chain(&self.atomic_since).map(|(name, _)| name);
        let types = self.state.iter().chain(&self.events).map(|(name, _)| name);
        let keep_keys = self.keep_keys.iter().map(|(name, _)| name);
        let node_feature = self.node_feature.iter().map(|(name, _)| name);
        numbers.chain(types).chain(keep_keys).chain(node_feature).next()
    }

    /// Gives `service` the values, or defaults for those that are absent or invalid. Reports a number above `version`.
    pub(crate) fn apply_to(self, service: &mut Service, diagnostics: &mut Diagnostics) {
        // An invalid `version` is `None`. It has been reported, so nothing is compared with it.
        let version = match self.version {
            Some((_, version)) => version,
            None => Some(1),
        };
        for (name, number) in self.oldest.iter().chain(&self.atomic_since) {
            if let Some(version) = version
                && let Some(number) = *number
                && number > version
            {
                let message = format_args!(
                    "`{name}` is {number}, but `version` is only {version}: lower `{name}`, or raise `version`"
                );
                diagnostics.report(name, message);
            }
        }
        service.version = version.unwrap_or(1);
        service.oldest = self.oldest.and_then(|(_, oldest)| oldest).unwrap_or(1).min(service.version);
        service.atomic_since = self.atomic_since.and_then(|(_, since)| since);
        service.state = self.state.and_then(|(_, state)| state);
        service.events = self.events.and_then(|(_, events)| events);
        service.keep_keys_seconds = self.keep_keys.and_then(|(_, seconds)| seconds);
        service.node_feature = self.node_feature.and_then(|(_, feature)| feature);
    }
}

/// The value of an option that names a version. Reports it and returns `None` unless it is a number from 1 on.
fn version(setting: &Setting, diagnostics: &mut Diagnostics) -> Option<u32> {
    let number = setting.number(diagnostics)?;
    if number == 0 {
        let name = &setting.name;
        diagnostics.report(name, format_args!("versions begin at 1: write `{name} = 1`, or remove the option"));
        return None;
    }
    Some(number)
}
