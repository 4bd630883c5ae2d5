//! Conflicts between the wire names of methods.

use std::collections::BTreeMap;

use crate::{MethodDescriptor, NameConflict, ServiceDescriptor};

/// The wire names of `services` that are used twice, reserved or not valid. A name belongs to the first method that
/// claims it.
pub(super) fn wire_name_conflicts(services: &[&'static ServiceDescriptor]) -> Vec<NameConflict> {
    let mut conflicts = Vec::new();
    let mut owners: BTreeMap<&str, String> = BTreeMap::new();
    let mut claim = |name: &'static str, place: &str| {
        if !name.split('.').all(is_usable_name) {
            conflicts.push(NameConflict::UnusableName { name: name.to_owned(), place: place.to_owned() });
        } else if let Some(first) = owners.get(name) {
            let conflict =
                NameConflict::WireName { name: name.to_owned(), first: first.clone(), second: place.to_owned() };
            conflicts.push(conflict);
        } else {
            owners.insert(name, place.to_owned());
        }
    };
    for service in services {
        for method in service.methods {
            let place = method_place(service, method);
            claim(method.name, &place);
            for alias in method.aliases {
                claim(alias, &place);
            }
        }
        let place = format!("`reserved` of service `{}` ({}:{})", service.name, service.file, service.line);
        for name in service.reserved {
            claim(name, &place);
        }
    }
    conflicts
}

/// A method in the words of an error message.
pub(super) fn method_place(service: &ServiceDescriptor, method: &MethodDescriptor) -> String {
    format!("method `{}` of service `{}` ({}:{})", method.name, service.name, service.file, service.line)
}

/// Whether `name` may be the name of a type, or a part of a wire name.
pub(super) fn is_usable_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(is_usable)
}

/// Whether `letter` may be part of a URL and of a file name.
pub(super) fn is_usable(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_' || letter == '-'
}
