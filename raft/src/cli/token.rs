//! `token`: manages the tokens of callers that have no certificate.

mod file;

use std::path::{Path, PathBuf};

use aws_lc_rs::rand;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use clap::{Args, Subcommand};
use serde_json::json;
use traitwire_schema::nearest;

pub(super) use self::file::{Entry, Hash, MethodPermissions, Tokens, hash};
use super::application::application;
use super::cert::name;
use super::failure::Failure;
use super::files::{EditLock, replace};
use super::output::{cell, note, print_line};

/// What tokens begin with, so that one in the wrong place can be recognized.
pub(super) const PREFIX: &str = "tw_";
/// The random bytes of a token.
const SECRET_BYTES: usize = 32;

/// Why `--method` refuses a method that the token could not call.
const NOT_FOR_CLIENTS: &str = "this method is for operators or nodes, and cannot be allowed by its name: use --viewer \
                               to look at data and take backups, or --admin";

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
    Rotate(Rotate),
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
    /// Allow looking at everything and changing nothing: queries, `status`, `state`, `log`, backups and the console.
    #[arg(long, conflicts_with_all = ["read_prefixes", "write_prefixes", "query", "command", "method", "admin"])]
    viewer: bool,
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

/// Give a caller a second token with the same name and permissions, and print it.
///
/// Both tokens work, and share the caller's idempotency keys and all else that it owns. Copy the file to every node,
/// give the caller the new token, and run `token remove NAME --old` once no node logs calls with the old one.
///
/// Exit codes: 0 added; 1 the name has no token or two already, or the file cannot be written; 2 wrong usage.
#[derive(Args)]
pub(super) struct Rotate {
    /// The name of the caller.
    name: String,
    #[command(flatten)]
    file: TokenFile,
    /// Print a JSON object with the name and the token.
    #[arg(long)]
    json: bool,
}

/// Remove the tokens of a caller from the file.
///
/// Exit codes: 0 removed; 1 there is none with this name, or the file cannot be written; 2 wrong usage.
#[derive(Args)]
pub(super) struct Remove {
    /// The name of the caller.
    name: String,
    /// Finish a rotation: remove only the old token.
    #[arg(long)]
    old: bool,
    /// Cancel a rotation: remove only the new token.
    #[arg(long, conflicts_with = "old")]
    new: bool,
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
        if !MethodPermissions::can_grant(method.name, &application().services) {
            return Err(NOT_FOR_CLIENTS.to_owned());
        }
        return Ok(method.name.to_owned());
    }
    Err(match nearest(name, methods().map(|method| method.name)) {
        Some(near) => format!("there is no such method; did you mean `{near}`?"),
        None => "there is no such method; `schema list` shows all".to_owned(),
    })
}

impl Token {
    pub(super) fn run(self) -> Result<u8, Failure> {
        match self {
            Self::Add(command) => command.run()?,
            Self::List(command) => command.run()?,
            Self::Rotate(command) => command.run()?,
            Self::Remove(command) => command.run()?,
        }
        Ok(0)
    }
}

impl List {
    fn run(self) -> Result<(), Failure> {
        for entry in Tokens::read(&self.file.path)?.tokens {
            if self.json {
                let Entry { name, admin, viewer, read, write, allow, old, .. } = entry;
                let mut object = json!({ "name": name, "admin": admin, "read": read, "write": write, "allow": allow });
                if viewer {
                    object["viewer"] = json!(true);
                }
                if old {
                    object["old"] = json!(true);
                }
                print_line(object)?;
            } else {
                let mark = if entry.old { "\told" } else { "" };
                print_line(format_args!("{}\t{}{mark}", cell(&entry.name), entry.summary()))?;
            }
        }
        Ok(())
    }
}

impl TokenFile {
    fn lacks(&self, name: &str) -> Failure {
        Failure::new(format!("{} has no token for `{name}`", self.path.display()))
    }
}

impl Rotate {
    fn run(self) -> Result<(), Failure> {
        let Self { name, file, json } = self;
        let _lock = EditLock::take(&file.path)?;
        let mut tokens = Tokens::read(&file.path)?;
        if tokens.count(&name) > 1 {
            return Err(Failure::new(format!(
                "`{name}` has two tokens: finish that rotation with `token remove {name} --old`, or cancel it with \
                 `--new`"
            )));
        }
        let current = tokens.tokens.iter_mut().find(|entry| entry.name == name).ok_or_else(|| file.lacks(&name))?;
        current.old = true;
        let token = generate()?;
        let successor = Entry { sha256: hex::encode(hash(&token)), old: false, ..current.clone() };
        tokens.tokens.push(successor);
        tokens.write(&file.path)?;
        NewToken { name, token, json }.print()
    }
}

impl Remove {
    fn run(self) -> Result<(), Failure> {
        let Self { name, old, new, file } = self;
        let _lock = EditLock::take(&file.path)?;
        let mut tokens = Tokens::read(&file.path)?;
        let ends_rotation = old || new;
        match tokens.count(&name) {
            0 => return Err(file.lacks(&name)),
            1 if ends_rotation => return Err(Failure::new(format!("`{name}` has only one token, which stays"))),
            _ if ends_rotation => {
                tokens.tokens.retain(|entry| entry.name != name || entry.old != old);
                for remaining in tokens.tokens.iter_mut().filter(|entry| entry.name == name) {
                    remaining.old = false;
                }
            }
            _ => tokens.tokens.retain(|entry| entry.name != name),
        }
        tokens.write(&file.path)
    }
}

impl Add {
    fn run(self) -> Result<(), Failure> {
        let Self { name, read, write, query, command, method: methods, admin, viewer, file, json } = self;
        let names_keys = !read.is_empty() || !write.is_empty();
        if names_keys && application().extras.key_permissions.is_none() {
            return Err(Failure::usage("this binary has no keys: use --query, --command or --method"));
        }
        let _lock = EditLock::take(&file.path)?;
        let mut tokens = Tokens::read_or_default(&file.path)?;
        if tokens.count(&name) > 0 {
            let path = file.path.display();
            return Err(Failure::new(format!(
                "{path} has a token for `{name}`: remove it first, or use `token rotate`"
            )));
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
        let sha256 = hex::encode(hash(&token));
        tokens.tokens.push(Entry { name: name.clone(), sha256, old: false, admin, viewer, read, write, allow });
        tokens.write(&file.path)?;
        NewToken { name, token, json }.print()
    }
}

/// A token that was just created. It is shown only once, because the file keeps its hash.
struct NewToken {
    name: String,
    token: String,
    json: bool,
}

impl NewToken {
    fn print(self) -> Result<(), Failure> {
        let Self { name, token, json } = self;
        if json { print_line(json!({ "name": name, "token": token })) } else { print_line(token) }
    }
}

/// Makes sure that the file `secret` holds a token that the token file `file` lists. If it does not, this creates an
/// admin token for `name`, which replaces any earlier one of that name, and writes both files.
pub(super) fn ensure_admin(file: &Path, name: &str, secret: &Path) -> Result<(), Failure> {
    let _lock = EditLock::take(file)?;
    let mut tokens = Tokens::read_or_default(file)?;
    let is_known = |token: String| tokens.tokens.iter().any(|entry| entry.sha256 == hex::encode(hash(token.trim())));
    // A file that cannot be read counts like an unknown token.
    if traitwire_schema::text::read(secret).is_ok_and(is_known) {
        return Ok(());
    }
    let token = generate()?;
    replace(secret, 0o600, &format!("{token}\n"))?;
    tokens.tokens.retain(|entry| entry.name != name);
    let sha256 = hex::encode(hash(&token));
    tokens.tokens.push(Entry { name: name.to_owned(), sha256, admin: true, ..Entry::default() });
    tokens.write(file)
}

fn generate() -> Result<String, Failure> {
    let mut secret = [0; SECRET_BYTES];
    rand::fill(&mut secret).map_err(|_| Failure::new("the system has no random numbers"))?;
    Ok(format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(secret)))
}
