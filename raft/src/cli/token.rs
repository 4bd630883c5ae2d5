//! `token`: the file with the tokens of callers that have no certificate.

use std::io;
use std::num::NonZeroU8;
use std::path::{Path, PathBuf};

use aws_lc_rs::{digest, rand};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use serde_json::json;
use traitwire_schema::nearest;

use super::application::application;
use super::cert::name;
use super::failure::Failure;
use super::files::replace;
use super::output::{cell, note, print_line};

/// What tokens begin with, so that one in the wrong place can be recognized.
pub(super) const PREFIX: &str = "tw_";
/// The random bytes of a token.
const SECRET_BYTES: usize = 32;

/// Manage the bearer tokens of callers that have no certificate.
///
/// `serve --tokens FILE` accepts them. Clients send a token with --token-file, or in the header `Authorization: Bearer
/// TOKEN`. Copy the file to every node. A running node uses a new one within a second.
///
/// Exit codes: 0 done; 1 not done; 2 wrong usage.
#[derive(Subcommand)]
pub(super) enum Token {
    Add(Add),
    List(List),
    Remove(Remove),
}

/// Add a token to the file, and print it.
///
/// The file contains a hash, so nobody can read the token there. Keep it: it is not shown again. It allows only
/// what its options name.
///
/// Exit codes: 0 added; 1 there is one with this name, or the file cannot be written; 2 wrong usage.
#[derive(Args)]
pub(super) struct Add {
    /// The name of the caller: letters, digits, `.`, `_` and `-`.
    #[arg(value_parser = name)]
    name: String,
    /// Allow reading the keys that begin with this. '' stands for all keys. Can be repeated.
    #[arg(id = "read_prefixes", long = "read", value_name = "PREFIX")]
    read: Vec<String>,
    /// Allow reading and changing the keys that begin with this. Can be repeated.
    #[arg(id = "write_prefixes", long = "write", value_name = "PREFIX")]
    write: Vec<String>,
    /// Allow all queries and streams.
    #[arg(long)]
    query: bool,
    /// Allow all commands, and all that --query does.
    #[arg(long)]
    command: bool,
    /// Allow this method, by its name on the wire. For a query, this includes its live stream, NAME.live. Can be
    /// repeated.
    #[arg(long, value_name = "NAME", value_parser = method)]
    method: Vec<String>,
    /// Allow everything, including changes of the members and backups.
    #[arg(long, conflicts_with_all = ["read_prefixes", "write_prefixes", "query", "command", "method"])]
    admin: bool,
    #[command(flatten)]
    file: TokenFile,
    /// Print a JSON object with the name and the token.
    #[arg(long)]
    json: bool,
}

/// List the names in the file, and what their tokens allow.
///
/// Exit codes: 0 listed; 1 the file cannot be read; 2 wrong usage.
#[derive(Args)]
pub(super) struct List {
    #[command(flatten)]
    file: TokenFile,
    /// Print a JSON object for each token.
    #[arg(long)]
    json: bool,
}

/// Remove a token from the file.
///
/// Exit codes: 0 removed; 1 there is none with this name, or the file cannot be written; 2 wrong usage.
#[derive(Args)]
pub(super) struct Remove {
    /// The name of the caller.
    name: String,
    #[command(flatten)]
    file: TokenFile,
}

#[derive(Args)]
struct TokenFile {
    /// The token file, which `serve --tokens` reads.
    #[arg(long = "file", value_name = "FILE", default_value = "./tokens.json", env = "TRAITWIRE_TOKENS")]
    path: PathBuf,
}

/// Checks the value of `--method`. Returns the method's own name, even if an alias was given.
fn method(name: &str) -> Result<String, String> {
    let methods = || application().services.iter().flat_map(|service| service.methods);
    if let Some(method) = methods().find(|method| method.answers_to(name)) {
        return Ok(method.name.to_owned());
    }
    Err(match nearest(name, methods().map(|method| method.name)) {
        Some(near) => format!("there is no such method; did you mean `{near}`?"),
        None => "there is no such method; `schema list` shows all".to_owned(),
    })
}

/// The newest format of the file. It adds `allow` to format 1.
const FORMAT: u8 = 2;

/// The contents of the file.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Tokens {
    /// Format 1 is written without a number, since the first releases refuse the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    format: Option<NonZeroU8>,
    pub(super) tokens: Vec<Entry>,
}

/// A token, without the token itself.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    pub(super) name: String,
    /// The hash of the token, in hexadecimal digits.
    sha256: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) admin: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) read: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) write: Vec<String>,
    #[serde(default, skip_serializing_if = "MethodPermissions::is_empty")]
    pub(super) allow: MethodPermissions,
}

/// The methods that a token may call.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct MethodPermissions {
    pub(super) query: bool,
    pub(super) command: bool,
    pub(super) methods: Vec<String>,
}

impl MethodPermissions {
    pub(super) fn is_empty(&self) -> bool {
        !self.query && !self.command && self.methods.is_empty()
    }
}

impl Entry {
    /// `None` if the digits are invalid, which [`Tokens::parse`] rules out.
    pub(super) fn hash(&self) -> Option<Hash> {
        from_hex(&self.sha256)
    }

    /// What the token allows, in words.
    fn summary(&self) -> String {
        let mut parts = Vec::new();
        for (name, is_set) in [("admin", self.admin), ("query", self.allow.query), ("command", self.allow.command)] {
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
pub(super) type Hash = [u8; 32];

pub(super) fn hash(token: &str) -> Hash {
    let digest = digest::digest(&digest::SHA256, token.as_bytes());
    digest.as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

fn to_hex(hash: &Hash) -> String {
    hash.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Option<Hash> {
    let digits = text.as_bytes();
    if digits.len() != 64 || !digits.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return None;
    }
    let mut hash = [0; 32];
    for (byte, pair) in hash.iter_mut().zip(digits.chunks(2)) {
        *byte = u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()?;
    }
    Some(hash)
}

impl Tokens {
    /// Reads the text of a file.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        // The format is read first, so that a newer file is not reported as one with unknown fields.
        let format = serde_json::from_str::<serde_json::Value>(text).ok().and_then(|file| file.get("format")?.as_u64());
        if let Some(format) = format
            && format > u64::from(FORMAT)
        {
            return Err(format!(
                "it has format {format}, and this binary reads up to format {FORMAT}: use a newer one"
            ));
        }
        let parsed: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        for (place, Entry { name, sha256, .. }) in parsed.tokens.iter().enumerate() {
            if from_hex(sha256).is_none() {
                return Err(format!("the `sha256` of `{name}` must have 64 hexadecimal digits in lower case"));
            }
            if parsed.tokens[..place].iter().any(|earlier| earlier.name == *name || earlier.sha256 == *sha256) {
                return Err(format!("`{name}` is there twice"));
            }
        }
        Ok(parsed)
    }

    fn read(path: &Path) -> Result<Self, Failure> {
        let unusable = |error: &dyn std::fmt::Display| Failure::new(format!("{}: {error}", path.display()));
        let text = traitwire_schema::text::read(path).map_err(|error| unusable(&error))?;
        Self::parse(&text).map_err(|error| unusable(&error))
    }

    fn read_or_default(path: &Path) -> Result<Self, Failure> {
        match std::fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Ok(_) | Err(_) => Self::read(path),
        }
    }

    fn write(mut self, path: &Path) -> Result<(), Failure> {
        // The file stays in format 1 as long as it can, so that older releases read it.
        let needs_newest_format = self.tokens.iter().any(|entry| !entry.allow.is_empty());
        self.format = if needs_newest_format { NonZeroU8::new(FORMAT) } else { None };
        let text = serde_json::to_string_pretty(&self).map_err(Failure::new)?;
        // Hashes of random tokens tell nobody anything, and the node may run as another user.
        replace(path, 0o644, &(text + "\n"))
    }
}

impl Token {
    pub(super) fn run(self) -> Result<u8, Failure> {
        match self {
            Self::Add(command) => command.run()?,
            Self::List(command) => command.run()?,
            Self::Remove(command) => command.run()?,
        }
        Ok(0)
    }
}

impl List {
    fn run(self) -> Result<(), Failure> {
        for entry in Tokens::read(&self.file.path)?.tokens {
            if self.json {
                let Entry { name, admin, read, write, allow, .. } = entry;
                print_line(json!({ "name": name, "admin": admin, "read": read, "write": write, "allow": allow }))?;
            } else {
                print_line(format_args!("{}\t{}", cell(&entry.name), entry.summary()))?;
            }
        }
        Ok(())
    }
}

impl Remove {
    fn run(self) -> Result<(), Failure> {
        let Self { name, file } = self;
        let mut tokens = Tokens::read(&file.path)?;
        let before = tokens.tokens.len();
        tokens.tokens.retain(|entry| entry.name != name);
        if tokens.tokens.len() == before {
            return Err(Failure::new(format!("{} has no token for `{name}`", file.path.display())));
        }
        tokens.write(&file.path)
    }
}

impl Add {
    fn run(self) -> Result<(), Failure> {
        let Self { name, read, write, query, command, method: methods, admin, file, json } = self;
        let names_keys = !read.is_empty() || !write.is_empty();
        if names_keys && application().extras.key_permissions.is_none() {
            return Err(Failure::usage("this binary has no keys: use --query, --command or --method"));
        }
        let mut tokens = Tokens::read_or_default(&file.path)?;
        if tokens.tokens.iter().any(|entry| entry.name == name) {
            let path = file.path.display();
            return Err(Failure::new(format!("{path} has a token for `{name}`: remove it first")));
        }
        // Such a prefix is valid, but was probably meant as a list or a pattern.
        for prefix in read.iter().chain(&write).filter(|prefix| prefix.contains([',', '*'])) {
            note(format_args!(
                "warning: {prefix:?} is one prefix, and `,` and `*` stand for themselves in it; repeat the option for \
                 several prefixes"
            ));
        }
        let token = generate()?;
        let allow = MethodPermissions { query, command, methods };
        tokens.tokens.push(Entry { name: name.clone(), sha256: to_hex(&hash(&token)), admin, read, write, allow });
        tokens.write(&file.path)?;
        if json { print_line(json!({ "name": name, "token": token })) } else { print_line(token) }
    }
}

/// Makes sure that the file `secret` holds a token that the token file `file` lists. If it does not, this creates an
/// admin token for `name`, which replaces any earlier one of that name, and writes both files.
pub(super) fn ensure_admin(file: &Path, name: &str, secret: &Path) -> Result<(), Failure> {
    let mut tokens = Tokens::read_or_default(file)?;
    let is_known = |token: String| tokens.tokens.iter().any(|entry| entry.sha256 == to_hex(&hash(token.trim())));
    // A file that cannot be read counts like an unknown token.
    if traitwire_schema::text::read(secret).is_ok_and(is_known) {
        return Ok(());
    }
    let token = generate()?;
    replace(secret, 0o600, &format!("{token}\n"))?;
    tokens.tokens.retain(|entry| entry.name != name);
    let sha256 = to_hex(&hash(&token));
    tokens.tokens.push(Entry { name: name.to_owned(), sha256, admin: true, ..Entry::default() });
    tokens.write(file)
}

fn generate() -> Result<String, Failure> {
    let mut secret = [0; SECRET_BYTES];
    rand::fill(&mut secret).map_err(|_| Failure::new("the system has no random numbers"))?;
    Ok(format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(secret)))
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
            ("[]".to_owned(), "expected struct Tokens"),
        ] {
            let error = Tokens::parse(&text).err().unwrap_or_else(|| panic!("{text}"));
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_hash_is_the_one_that_other_programs_compute() {
        assert_eq!(to_hex(&hash("abc")), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    }

    #[test]
    fn a_file_of_a_newer_format_is_refused_by_its_number() {
        assert!(Tokens::parse(r#"{"tokens":[]}"#).is_ok() && Tokens::parse(r#"{"format":1,"tokens":[]}"#).is_ok());
        let refused = Tokens::parse(r#"{"groups":[],"format":3}"#).err().unwrap();
        assert!(refused.contains("format 3, and this binary reads up to format 2"), "{refused}");
    }
}
