//! Conflicts between the wire names of methods. Each message says what to change.

use std::collections::BTreeMap;
use std::fmt;

use crate::{MethodDescriptor, ServiceDescriptor};

/// The conflicts that prevent a catalogue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogueError {
    pub(super) conflicts: Vec<NameConflict>,
}

/// A wire name that is used twice or not valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameConflict {
    /// Two methods claim the same wire name, as a name, an alias or a reserved name.
    WireName {
        /// The wire name.
        name: String,
        /// The first method that claims it, such as ``method `get` of service `Kv` (src/services/kv.rs:12)``.
        first: String,
        /// The second method that claims it.
        second: String,
    },
    /// A wire name that cannot be part of a URL and of a file name.
    UnusableName {
        /// The wire name.
        name: String,
        /// The place of the name.
        place: String,
    },
}

impl CatalogueError {
    /// All conflicts.
    pub fn conflicts(&self) -> &[NameConflict] {
        &self.conflicts
    }
}

impl fmt::Display for CatalogueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, conflict) in self.conflicts.iter().enumerate() {
            let newline = if index == 0 { "" } else { "\n" };
            write!(f, "{newline}{conflict}")?;
        }
        Ok(())
    }
}

impl std::error::Error for CatalogueError {}

impl fmt::Display for NameConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WireName { name, first, second } => write!(
                f,
                "the wire name `{name}` is used twice, by {first} and by {second}: \
                 change the `name` of one, or the `prefix` of its service"
            ),
            Self::UnusableName { name, place } => write!(
                f,
                "the wire name `{name}` of {place} cannot be part of a URL: use letters, digits, `_`, `-` and `.`"
            ),
        }
    }
}

/// The wire names of `services` that are used twice, reserved or not valid. A name belongs to the first method that
/// claims it.
pub(super) fn wire_name_conflicts(services: &[&'static ServiceDescriptor]) -> Vec<NameConflict> {
    let mut conflicts = Vec::new();
    let mut owners: BTreeMap<&str, String> = BTreeMap::new();
    let mut claim = |name: &'static str, place: &str| {
        if !name.split('.').all(is_usable_name) {
            conflicts.push(NameConflict::UnusableName { name: name.to_owned(), place: place.to_owned() });
        } else if let Some(first) = owners.get(name) {
            let (name, first, second) = (name.to_owned(), first.clone(), place.to_owned());
            conflicts.push(NameConflict::WireName { name, first, second });
        } else {
            owners.insert(name, place.to_owned());
        }
    };
    for service in services {
        for method in service.methods {
            let place = method_place(service, method);
            std::iter::once(&method.name).chain(method.aliases).for_each(|name| claim(name, &place));
        }
        let place = format!("`reserved` of service `{}` ({}:{})", service.name, service.file, service.line);
        service.reserved.iter().for_each(|name| claim(name, &place));
    }
    conflicts
}

/// A method in the words of an error message.
fn method_place(service: &ServiceDescriptor, method: &MethodDescriptor) -> String {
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
