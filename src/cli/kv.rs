//! `traitwire kv`: reads, writes, lists and watches keys.

mod delete;
mod export;
mod import;
mod json;
mod keys;
mod lease;
mod list;
mod put;

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;
use std::time::Duration;

use serde_json::json;
use traitwire::{Code, KVError};
use traitwire_kv::call::CallError;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::kv_raft::raft::COMMAND_BYTES_MAX;
use traitwire_kv::services::kv::Fence;

use self::delete::Delete;
use self::export::Export;
use self::import::Import;
use self::keys::{Transaction, Watch, failed};
pub(super) use self::lease::Lease;
use self::list::List;
use self::put::Put;
use super::arguments::{Endpoints, Store, key, seconds};
use super::failure::{Failure, MAYBE, USAGE};
use super::output::{note, print_line, print_text};

/// The exit code if the key does not exist.
const NO_KEY: u8 = 3;
/// The exit code if the key has another version or revision, or a condition of a transaction is not met.
const CONFLICT: u8 = 4;
/// Stands for standard input in place of a value.
const STANDARD_INPUT: &str = "-";
/// The most bytes of JSON that a caller can choose in a call. The rest is for the names around them.
const TEXT_BYTES_MAX: usize = COMMAND_BYTES_MAX - 128;

/// Read and write keys.
///
/// Keys and values are UTF-8 text. The nodes of --endpoints need not include the leader.
///
/// Exit codes: 0 done; 1 the call failed; 2 wrong usage; 3 the key does not exist; 4 the key has another version; 5 the
/// change may or may not have been applied. With --json, a failure is an object `{"error":{"code","message"}}` on
/// standard output.
#[derive(clap::Subcommand)]
pub(super) enum Kv {
    /// Print the value of a key.
    ///
    /// The value goes to standard output exactly as it is stored; only on a terminal, control characters are escaped
    /// and a line break is added. The version goes to standard error.
    ///
    /// Exit codes: 0 done; 1 the call failed; 2 wrong usage; 3 the key does not exist. With --json, the output is
    /// `{"value","version"}`, or `{"error":{"code","message"}}` after a failure.
    Get {
        /// The key.
        #[arg(value_parser = key)]
        key: String,
        /// Also print the revision of its last put, for --revision of `put` and `delete`.
        #[arg(long)]
        with_revision: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Write a key if it has the expected version.
    ///
    /// The value is VALUE, the contents of --file, or standard input if VALUE is `-`. After `--`, VALUE is always taken
    /// literally: `kv put KEY -- -` writes a hyphen.
    ///
    /// Values are UTF-8 text; encode binary data, for example as base64. Key and value together may have up to 3 MiB as
    /// JSON.
    ///
    /// Exit codes: 0 done; 1 the call failed; 2 wrong usage, or the value cannot be stored; 3 --version is not 0, and
    /// the key does not exist; 4 the key has another version; 5 the put may or may not have been applied. With --json,
    /// the output is `{"version"}`, or `{"error":{"code","message"}}` after a failure; the error `version` also
    /// contains the current `version` of the key.
    #[command(override_usage = "traitwire kv put [OPTIONS] KEY VALUE\n       \
            traitwire kv put [OPTIONS] KEY --file FILE\n       \
            traitwire kv put [OPTIONS] KEY -- VALUE")]
    #[command(alias = "set")]
    Put(Put),
    List(List),
    Delete(Delete),
    Watch(Watch),
    Txn(Transaction),
    #[command(hide = true)]
    Export(Export),
    Import(Import),
}

#[derive(clap::Args)]
pub(super) struct Options {
    #[command(flatten)]
    endpoints: Endpoints,
    /// How long to wait for an answer, such as 5, 0.5 or 500ms.
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = seconds)]
    timeout: Duration,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Options {
    /// A client whose calls have the time limit.
    fn kv(&self) -> ClusterKvClient {
        self.endpoints.kv_within(self.timeout)
    }
}

impl Kv {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        match self {
            Self::Get { key, with_revision, options } => get(&key, with_revision, &options).await.map(|()| 0),
            Self::Put(put) => put.run().await.map(|()| 0),
            Self::List(list) => list.run().await,
            Self::Delete(delete) => delete.run().await,
            Self::Watch(watch) => watch.run().await,
            Self::Txn(txn) => txn.run().await,
            Self::Export(export) => export.run().await,
            Self::Import(import) => import.run().await,
        }
    }
}

/// Prints the value of a key on standard output and its version on standard error, or both as one line of JSON.
async fn get(key: &str, with_revision: bool, options: &Options) -> Result<(), Failure> {
    // The reply to a get has no revision, so that takes another call.
    let (value, version, revision) = if with_revision {
        // `failed` converts the error of the call, and `failure` the missing key. Each picks the exit code.
        let entry = options.kv().entry(key).await.map_err(failed)?.ok_or_else(|| failure(KVError::NoKey.into()))?;
        (entry.value.unwrap_or_default(), entry.version, Some(entry.revision))
    } else {
        let (value, version) = options.endpoints.kv().try_get(key, options.timeout).await.map_err(failure)?;
        (value, version, None)
    };
    if options.json {
        let mut line = json!({ "value": value, "version": version });
        if let Some(revision) = revision {
            line["revision"] = json!(revision);
        }
        return print_line(line);
    }
    // A terminal gets escaped control characters and a line break. A pipe or a file gets exactly the value.
    if io::stdout().is_terminal() {
        print_line(value)?;
    } else {
        print_text(value)?;
    }
    match revision {
        Some(revision) => note(format_args!("version {version}, revision {revision}")),
        None => note(format_args!("version {version}")),
    }
    Ok(())
}

/// Turns the error of a call into a failure with the exit code of `kv`, and with the `code` that `--json` prints.
pub(super) fn failure(error: CallError) -> Failure {
    let (code, name) = match &error {
        CallError::Kv(KVError::NoKey) => (NO_KEY, "no_key"),
        CallError::Kv(KVError::Version) | CallError::OtherVersion { .. } => (CONFLICT, "version"),
        CallError::Kv(KVError::Maybe) => (MAYBE, "maybe"),
        CallError::Rpc(error) if error.code() == Code::InvalidArgument => {
            return Failure::rpc(error).with_exit_code(USAGE);
        }
        CallError::Rpc(error) => return Failure::rpc(error),
    };
    // `with_code` sets the exit code, and `with` adds a field to the error that `--json` prints.
    let CallError::OtherVersion { version } = error else {
        return Failure::with_code(code, &error).with("code", name);
    };
    let message = format!("{error}; to change it anyway, use --version {version} or --force");
    Failure::with_code(code, message).with("code", name).with("version", version)
}

/// Parses the value of `--fence`.
fn lock_and_token(text: &str) -> Result<Fence, String> {
    let (lock, token) = text.rsplit_once('=').ok_or("write LOCK=TOKEN, such as backup=$TRAITWIRE_LOCK_TOKEN")?;
    let token = token.parse().map_err(|_| format!("`{token}` is not a valid token: use $TRAITWIRE_LOCK_TOKEN"))?;
    Ok(Fence { lock: key(lock)?, token })
}

fn read_file(path: &Path) -> Result<Vec<u8>, Failure> {
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| Failure::new(format!("cannot read {name}: {error}")))?;
    read_bounded(&name, file)
}

/// Reads all of `from`, and fails if that is more than fits into a call. `name` is what errors call the input.
fn read_bounded(name: &str, from: impl Read) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    // One byte more shows that the input is too long.
    let read = from.take(TEXT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|error| Failure::new(format!("cannot read {name}: {error}")))?;
    if bytes.len() > TEXT_BYTES_MAX {
        return Err(Failure::usage(format!("{name} has more than {TEXT_BYTES_MAX} bytes, the limit for a call")));
    }
    Ok(bytes)
}

/// Checks that key and value fit into a call, and returns their size as JSON.
fn check_size(key: &str, value: &str) -> Result<usize, Failure> {
    let json = |text: &str| serde_json::to_string(text).map_err(Failure::new);
    let bytes = json(key)?.len() + json(value)?.len();
    if bytes > TEXT_BYTES_MAX {
        return Err(Failure::usage(format!("key and value have {bytes} bytes as JSON; the limit is {TEXT_BYTES_MAX}")));
    }
    Ok(bytes)
}
