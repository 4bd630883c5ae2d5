//! `traitwire kv put`.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use traitwire::Executed;
use traitwire_kv::call::CallError;
use traitwire_kv::services::kv::{Fence, Operation, OperationResult, Txn};
use traitwire_schema::text::decode_with_nul;

use super::keys::{changed_since, failed, write_failed};
use super::{Options, STANDARD_INPUT, check_size, failure, lock_and_token, read_bounded, read_file};
use crate::cli::arguments::Store;
use crate::cli::arguments::{key, seconds};
use crate::cli::failure::Failure;
use crate::cli::output::{note, print_line};

#[derive(clap::Args)]
pub(in crate::cli) struct Put {
    /// The key.
    #[arg(value_parser = key)]
    key: Option<String>,
    /// The new value, or `-` to read it from standard input.
    value: Option<String>,
    /// Read the new value from a file.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The current version of the key; 0 to create it.
    #[arg(long, default_value_t = 0)]
    version: u64,
    /// The revision of the key's last put, in place of --version. Unlike a version, it never matches a key that was
    /// deleted and created again. The output is the new revision, and the exit code is 4 if the key has changed.
    #[arg(long, conflicts_with = "version")]
    revision: Option<u64>,
    /// Write the key regardless of its version.
    #[arg(long, conflicts_with_all = ["version", "revision"])]
    force: bool,
    /// Let the key disappear after this time, such as 30 or 1h. It gets a lease of its own, whose number is printed.
    #[arg(long, value_name = "SECONDS", conflicts_with = "lease", value_parser = seconds)]
    ttl: Option<Duration>,
    /// The lease with which the key disappears, from `traitwire lease grant`.
    #[arg(long)]
    lease: Option<u64>,
    /// Change the key only while this lock is held with this token, such as backup=$TRAITWIRE_LOCK_TOKEN.
    #[arg(long, value_name = "LOCK=TOKEN", value_parser = lock_and_token)]
    fence: Option<Fence>,
    #[command(flatten)]
    options: Options,
    /// The new value, or the key and the new value, taken literally.
    #[arg(last = true, num_args = 0..=2, hide = true)]
    literal: Vec<String>,
}

impl Put {
    /// Writes the key, with a new lease if there is a `--ttl`, and prints its new version or revision.
    pub(super) async fn run(self) -> Result<(), Failure> {
        let (key, value) = self.key_and_value()?;
        // If the put fails, this lease has no key, and expires by itself.
        let granted = match self.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)) {
            Some(ttl_ms) => Some(self.options.kv().stub().grant_lease(ttl_ms, None).await.map_err(failed)?.lease),
            None => None,
        };
        let (name, number) = self.write(key, value, granted.or(self.lease)).await?;
        match (self.options.json, granted) {
            (true, Some(lease)) => print_line(json!({ name: number, "lease": lease }))?,
            (true, None) => print_line(json!({ name: number }))?,
            (false, Some(lease)) => note(format_args!("{name} {number}, lease {lease}")),
            (false, None) => note(format_args!("{name} {number}")),
        }
        Ok(())
    }

    /// Writes the key as `--force`, `--revision` or `--version` asks. Returns `("revision", n)` with `--revision`, and
    /// otherwise `("version", n)`, where `n` is the key's new number.
    async fn write(&self, key: String, value: String, lease: Option<u64>) -> Result<(&'static str, u64), Failure> {
        let Self { version, ref options, ref fence, .. } = *self;
        if self.force {
            let txn = Txn { then: vec![Operation::Put { key, value, lease }], fence: fence.clone(), ..Txn::default() };
            let reply = options.kv().stub().txn(txn).await.map_err(write_failed)?;
            return match reply.results[..] {
                [OperationResult::Put { version }] => Ok(("version", version)),
                _ => Err(Failure::new("the reply has no result for the put")),
            };
        }
        // Only `options.kv()` gives the client the limit of `--timeout`. `put_if_revision` needs that, whereas
        // `try_put` takes the limit as an argument.
        let mut kv = if self.revision.is_some() { options.kv() } else { options.endpoints.kv() };
        if let Some(lease) = lease {
            kv = kv.with_lease(lease);
        }
        if let Some(fence) = fence {
            kv = kv.with_fence(fence.clone());
        }
        if let Some(revision) = self.revision {
            let new_revision = kv.put_if_revision(&key, &value, revision).await.map_err(write_failed)?;
            return Ok(("revision", new_revision.ok_or_else(|| changed_since(revision))?));
        }
        match kv.try_put(&key, &value, version, options.timeout).await {
            Ok(()) => Ok(("version", version + 1)),
            // A put that may have been applied has a message and an exit code of its own.
            Err(CallError::Rpc(error)) if error.executed() == Executed::Unknown => Err(write_failed(error)),
            Err(error) => Err(failure(error)),
        }
    }

    /// Collects the key and the value from the arguments before and after `--`, a file, or standard input.
    fn key_and_value(&self) -> Result<(String, String), Failure> {
        let mut literal = self.literal.iter();
        let key = match &self.key {
            Some(key) => key.clone(),
            None => {
                let text = literal.next().ok_or_else(|| Failure::usage("the key is missing"))?;
                // clap has not checked an argument after `--`, so the parser of keys is called here.
                key(text).map_err(Failure::usage)?
            }
        };
        let literal: Vec<_> = literal.collect();
        let value = match (&self.value, &self.file, literal.as_slice()) {
            (Some(value), None, []) if value == STANDARD_INPUT => {
                text("standard input", &read_bounded("standard input", io::stdin().lock())?)?
            }
            (None, Some(path), []) => text(&path.display().to_string(), &read_file(path)?)?,
            (Some(value), None, []) => value.clone(),
            (None, None, [value]) => (*value).clone(),
            (None, None, []) => {
                return Err(Failure::usage("the value is missing: use VALUE, `-` or --file"));
            }
            _ => {
                return Err(Failure::usage("there are several values: use only one of VALUE, `-` and --file"));
            }
        };
        check_size(&key, &value)?;
        Ok((key, value))
    }
}

/// The text of a value. `name` is what errors call its source.
fn text(name: &str, bytes: &[u8]) -> Result<String, Failure> {
    let refuse = |why: String| Failure::usage(format!("{name}: {why}. Encode binary data, for example as base64"));
    let value = decode_with_nul(bytes).map_err(|error| refuse(error.to_string()))?;
    // Data that only begins like a byte order mark would be stored as other bytes.
    if value.contains('\0') && value.as_bytes() != bytes {
        return Err(refuse("it has a byte order mark and NUL characters: save it as UTF-8 without a mark".to_owned()));
    }
    Ok(value.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_the_text_of_its_file_or_is_refused() {
        for (bytes, expected) in [
            (&b"\0\xc3\xbc\r\n"[..], Some("\0ü\r\n")),
            (b"\xef\xbb\xbf\xc3\xbc\r\n", Some("ü\r\n")),
            (b"\xff\xfe\xfc\0\r\0\n\0", Some("ü\r\n")),
            (b"\xfc\r\n", None),
            (b"\xff\xfe\x3c\xd8", None),
            (b"\xff\xfe\0\0\xfc\0\0\0", None),
        ] {
            assert_eq!(text("file", bytes).ok().as_deref(), expected, "{bytes:?}");
        }
    }
}
