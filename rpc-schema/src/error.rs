//! What the author of a service must correct. Each message says what to change.

use std::fmt;
use std::path::PathBuf;

/// What is wrong with services, or with a document that describes them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaError {
    /// A build script has found an error in the source of the services.
    Source {
        /// The path of the file, relative like that at which the scan began.
        file: PathBuf,
        /// The line, counted from 1; 0 if the file cannot be read.
        line: usize,
        /// What is wrong.
        message: String,
    },
    /// These conflicts prevent a catalogue.
    Names(Vec<NameConflict>),
    /// A document is not a valid contract or lock, for this reason.
    Document(String),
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

impl fmt::Display for SchemaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Source { file, line, message } => write!(f, "{}:{line}: {message}", file.display()),
            Self::Names(all) => f.write_str(&all.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")),
            Self::Document(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for SchemaError {}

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
