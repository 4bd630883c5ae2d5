//! The certificates and the tokens of a secured cluster on this machine.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::application::{application, variable_prefix};
use super::cert::{self, Files};
use super::failure::Failure;
use super::token;
use crate::Caller;
use crate::program_name::program_name;

/// The caller that gets a certificate and a token.
const ADMIN: &str = "admin";
/// The file with the token of that caller.
const ADMIN_TOKEN: &str = "admin.token";
/// The file with the hashes of all tokens.
const TOKENS: &str = "tokens.json";

/// A directory with everything that the nodes and an admin need.
#[derive(Clone)]
pub(super) struct Credentials {
    directory: PathBuf,
}

impl Credentials {
    /// Creates or renews the certificates. The CA and the tokens of an earlier start are kept.
    pub(super) fn create(directory: &Path, nodes: u64) -> Result<Self, Failure> {
        let directory = std::path::absolute(directory).map_err(Failure::new)?;
        if !Files::for_authority(&directory).certificate.exists() {
            cert::create_authority(&directory, program_name(), cert::AUTHORITY_DAYS)?;
        }
        let hosts = ["127.0.0.1", "localhost"].map(str::to_owned);
        for id in 1..=nodes {
            cert::create(&directory, program_name(), &Caller::Node(id), &hosts, cert::DAYS)?;
        }
        cert::create(&directory, program_name(), &Caller::Admin(ADMIN.to_owned()), &[], cert::DAYS)?;
        // Creates the admin's token, unless its file has one that the list of tokens knows.
        token::ensure_admin(&directory.join(TOKENS), ADMIN, &directory.join(ADMIN_TOKEN))?;
        Ok(Self { directory })
    }

    /// The arguments of `serve` for a node.
    pub(super) fn arguments(&self, id: u64) -> Vec<OsString> {
        let files = self.files(&Caller::Node(id)).into_iter();
        files.flat_map(|(option, file)| [format!("--{option}").into(), file.into()]).collect()
    }

    /// The lines for a shell with which commands run as the admin. They leave out its token, which would take
    /// precedence over any `--cert`.
    pub(super) fn exports(&self) -> String {
        let files = self.files(&Caller::Admin(ADMIN.to_owned()));
        let prefix = variable_prefix();
        files.map(|(option, file)| format!("export {prefix}_{}={}\n", option.to_uppercase(), quoted(&file))).concat()
    }

    /// How to use the node at `url`. The text may end up in a log, so it names only the file of the token.
    pub(super) fn instructions(&self, url: &str) -> String {
        let token = quoted(self.directory.join(ADMIN_TOKEN));
        let program = program_name();
        let prefix = variable_prefix();
        // The examples for an application without its own: a command, the path and the arguments of a call, and the
        // options of a token.
        let general = ["status", "member.list", "{}", "--command"];
        let [command, path, arguments, permissions] = application().extras.examples.unwrap_or(general);
        [
            "Every call needs a certificate or a token. In a shell with the exports, you are an admin:",
            &format!("  {program} {command}"),
            &format!(
                r#"  curl --cacert "${prefix}_CA" --oauth2-bearer "$(cat {token})" -d '{arguments}' {url}/{path}"#
            ),
            "Create a token with fewer permissions, for --token-file:",
            &format!("  (umask 077; {program} token add shop {permissions} > shop.token)"),
            &format!("The console at {url}/ asks for a token, such as the one in {token}."),
        ]
        .join("\n")
    }

    /// The files of a caller, by the names of their options.
    fn files(&self, caller: &Caller) -> [(&'static str, PathBuf); 4] {
        let ca = Files::for_authority(&self.directory);
        let own = Files::for_caller(&self.directory, caller);
        [("tokens", self.directory.join(TOKENS)), ("ca", ca.certificate), ("cert", own.certificate), ("key", own.key)]
    }
}

/// Quotes a path or a name as a single shell word.
pub(super) fn quoted(word: impl AsRef<Path>) -> String {
    let text = word.as_ref().display().to_string();
    let quoted = shlex::Quoter::new().allow_nul(true).quote(&text);
    quoted.expect("only a NUL can be refused").into_owned()
}
