//! The token file: the hash of each token, the name of its caller, and its permissions.

use std::fs::{self, Permissions};
use std::io;
use std::num::NonZeroU8;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use aws_lc_rs::digest;
use hex::FromHex;
use serde::{Deserialize, Serialize};
use traitwire_schema::text::json_error;

use crate::cli::failure::Failure;
use crate::cli::files::{cannot_write, replace};

/// The format that is written. Each earlier one lacks some fields, so the same types read it.
const FORMAT: u8 = 4;

/// The permissions of a new file. Hashes of random tokens tell nobody anything, and the node may run as another user.
const MODE: u32 = 0o644;

/// The contents of the file.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::cli) struct Tokens {
    /// A file of format 1 has no number.
    format: Option<NonZeroU8>,
    pub(in crate::cli) tokens: Vec<Entry>,
}

/// A token, without the token itself.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::cli) struct Entry {
    pub(in crate::cli) name: String,
    /// The hash of the token, in hexadecimal digits.
    pub(super) sha256: String,
    /// Whether a rotation has given the name a newer token. Both work until this one is removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::cli) old: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::cli) admin: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::cli) viewer: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::cli) read: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::cli) write: Vec<String>,
    #[serde(default, skip_serializing_if = "MethodPermissions::is_empty")]
    pub(in crate::cli) allow: MethodPermissions,
}

/// The methods that a token may call.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::cli) struct MethodPermissions {
    pub(in crate::cli) query: bool,
    pub(in crate::cli) command: bool,
    pub(in crate::cli) methods: Vec<String>,
}

impl MethodPermissions {
    pub(in crate::cli) fn is_empty(&self) -> bool {
        !self.query && !self.command && self.methods.is_empty()
    }
}

impl Entry {
    /// `None` if the digits are invalid, which [`Tokens::parse`] rules out.
    pub(in crate::cli) fn hash(&self) -> Option<Hash> {
        from_hex(&self.sha256)
    }

    /// Whether this is the same caller with the same permissions, even if a rotation has begun in between.
    pub(in crate::cli) fn grants_the_same_as(&self, other: &Self) -> bool {
        *self == Self { old: self.old, ..other.clone() }
    }

    /// What the token allows, in words.
    pub(super) fn summary(&self) -> String {
        let mut parts = Vec::new();
        let MethodPermissions { query, command, .. } = self.allow;
        for (name, is_set) in [("admin", self.admin), ("viewer", self.viewer), ("query", query), ("command", command)] {
            if is_set {
                parts.push(name.to_owned());
            }
        }
        for (verb, names) in [("call", &self.allow.methods), ("read", &self.read), ("write", &self.write)] {
            if !names.is_empty() {
                let quoted: Vec<_> = names.iter().map(|name| format!("{name:?}")).collect();
                parts.push(format!("{verb} {}", quoted.join(", ")));
            }
        }
        if parts.is_empty() { "nothing".to_owned() } else { parts.join("; ") }
    }
}

/// The SHA-256 by which a token is known.
pub(in crate::cli) type Hash = [u8; 32];

pub(in crate::cli) fn hash(token: &str) -> Hash {
    let digest = digest::digest(&digest::SHA256, token.as_bytes());
    digest.as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

/// Digits in upper case are refused, because entries are compared by their text.
fn from_hex(text: &str) -> Option<Hash> {
    Hash::from_hex(text).ok().filter(|hash| hex::encode(hash) == text)
}

impl Tokens {
    /// Reads the text of a file.
    pub(in crate::cli) fn parse(text: &str) -> Result<Self, String> {
        // The format is read first, so that a newer file is not reported as one with unknown fields.
        let format = serde_json::from_str::<serde_json::Value>(text).ok().and_then(|file| file.get("format")?.as_u64());
        if let Some(format) = format
            && format > u64::from(FORMAT)
        {
            return Err(format!(
                "it has format {format}, and this binary reads up to format {FORMAT}: use a newer one"
            ));
        }
        let parsed: Self = serde_json::from_str(text).map_err(|error| json_error(&error))?;
        for (place, Entry { name, sha256, old, admin, viewer, .. }) in parsed.tokens.iter().enumerate() {
            if *admin && *viewer {
                return Err(format!("`{name}` is both an admin and a viewer"));
            }
            if from_hex(sha256).is_none() {
                return Err(format!("the `sha256` of `{name}` must have 64 hexadecimal digits in lower case"));
            }
            let is_same = |earlier: &Entry| (earlier.name == *name && earlier.old == *old) || earlier.sha256 == *sha256;
            if parsed.tokens[..place].iter().any(is_same) {
                return Err(format!("`{name}` is there twice"));
            }
        }
        Ok(parsed)
    }

    /// How many tokens a caller has: two during a rotation.
    pub(super) fn count(&self, name: &str) -> usize {
        self.tokens.iter().filter(|entry| entry.name == name).count()
    }

    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let unusable = |error: &dyn std::fmt::Display| Failure::new(format!("{}: {error}", path.display()));
        let text = traitwire_schema::text::read(path).map_err(|error| unusable(&error))?;
        Self::parse(&text).map_err(|error| unusable(&error))
    }

    pub(super) fn read_or_default(path: &Path) -> Result<Self, Failure> {
        match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Ok(_) | Err(_) => Self::read(path),
        }
    }

    pub(super) fn write(mut self, path: &Path) -> Result<(), Failure> {
        self.format = NonZeroU8::new(FORMAT);
        let text = serde_json::to_string_pretty(&self).map_err(Failure::new)?;
        let is_new = !path.exists();
        replace(path, MODE, &(text + "\n"))?;
        // A strict umask is meant for the token that the command prints.
        if is_new {
            fs::set_permissions(path, Permissions::from_mode(MODE)).map_err(|error| cannot_write(path, &error))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_files_are_refused_with_the_reason() {
        let entry = |name: &str, sha256: &str| format!(r#"{{"name":"{name}","sha256":"{sha256}","read":[""]}}"#);
        let file = |entries: &[String]| format!(r#"{{"tokens":[{}]}}"#, entries.join(","));
        let [one, two] = ["a", "b"].map(|digit| digit.repeat(64));
        assert_eq!(Tokens::parse(&file(&[entry("ada", &one), entry("grace", &two)])).unwrap().tokens.len(), 2);
        for (text, reason) in [
            (file(&[entry("ada", "tw_secret")]), "64 hexadecimal digits"),
            (file(&[entry("ada", &one.to_uppercase())]), "in lower case"),
            (file(&[entry("ada", &one), entry("ada", &two)]), "`ada` is there twice"),
            (file(&[entry("ada", &one), entry("grace", &one)]), "`grace` is there twice"),
            (file(&[entry("ada", &one)]).replace("read", "raed"), "unknown field `raed`"),
            (format!("// for the shop\n{}", file(&[])), "expected value at line 1 column 1"),
            (file(&[r#""tw_secret""#.to_owned()]), "invalid type: string, expected struct Entry"),
            ("[]".to_owned(), "expected struct Tokens"),
        ] {
            let error = Tokens::parse(&text).err().unwrap_or_else(|| panic!("{text}"));
            assert!(error.contains(reason) && !error.contains("tw_secret"), "{error}");
        }
    }

    #[test]
    fn a_hash_is_the_one_that_other_programs_compute() {
        assert_eq!(hex::encode(hash("abc")), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    }

    #[test]
    fn a_file_of_a_newer_format_is_refused_by_its_number() {
        assert!(Tokens::parse(r#"{"tokens":[]}"#).is_ok() && Tokens::parse(r#"{"format":1,"tokens":[]}"#).is_ok());
        let refused = Tokens::parse(r#"{"groups":[],"format":5}"#).err().unwrap();
        assert!(refused.contains("format 5, and this binary reads up to format 4"), "{refused}");
    }
}
