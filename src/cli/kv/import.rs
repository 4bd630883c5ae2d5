//! `traitwire kv import`: a thread reads lines into transactions, of which several are under way at a time.

mod entries;

use std::collections::{HashSet, VecDeque};
use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;

use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use traitwire::log::Excerpt;
use traitwire::{CallOptions, Code, Executed, RpcClient, RpcError, RpcResult};
use traitwire_kv::services::kv::{KvStub, Operation, PutReply, TXN_PARTS_MAX, Txn};

use self::entries::{Entries, Entry, Format};
use super::keys::write_failed;
use super::{Options, STANDARD_INPUT, TEXT_BYTES_MAX};
use crate::cli::arguments::ETCD;
use crate::cli::backup::progress;
use crate::cli::failure::Failure;
use crate::cli::output::{note, print_line};

/// A transaction with several keys has at most this many bytes of JSON. etcd accepts 1.5 MiB.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// How many transactions are under way.
const BATCHES_MAX: usize = 16;
/// A larger entry may not fit into the log together with a transaction, a session and the name of its caller.
const TRANSACTED_BYTES_MAX: usize = TEXT_BYTES_MAX - (2 << 10);
/// How often the put of such an entry is tried, while others change its key.
const PUTS_MAX: usize = 5;

/// Write the keys of a file that `kv list --json` has printed.
///
/// Each line is a JSON object `{"key","value"}`. The objects may also be indented, or form an array. The output of
/// `consul kv export` works too, as does Consul's HTTP listing. Keys with a lease or a Consul session are left out. To
/// copy more than 64 MiB at one revision, write the file with `kv export`.
///
/// Keys that exist are overwritten, and others stay. Of two lines with the same key, the later one counts. A file is
/// checked completely before anything is written, and must not be empty; standard input is written up to a line that is
/// invalid. The import is not one transaction: if it fails, run it again.
///
/// Exit codes: 0 done; 1 a call failed; 2 wrong usage, or a line is invalid; 5 a call may or may not have been applied.
/// With --json, the output is `{"keys"}`.
#[derive(clap::Args)]
pub(in crate::cli) struct Import {
    /// The file with the keys to import, or `-` for standard input.
    #[arg(default_value = STANDARD_INPUT)]
    file: PathBuf,
    /// How the values are written. A warning says if they look like those of Consul, and were taken as text.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    options: Options,
}

/// What the user should know about a valid input.
#[derive(Default)]
struct Remarks {
    is_blank: bool,
    /// The number of keys that are left out, because they would outlive their leases.
    leased: usize,
    /// The same for locks and other keys that a session of Consul holds.
    in_session: usize,
    /// The number of keys that lose the flags that they had in Consul.
    flagged: usize,
    /// The number of values that were taken as text, and may be Consul's base64.
    ambiguous: usize,
}

/// A file, or standard input.
struct Input {
    reader: Box<dyn Read + Send>,
    /// What errors call it.
    name: String,
    /// Its size, if it is a regular file.
    bytes: Option<u64>,
}

/// The puts of one transaction.
#[derive(Default)]
struct Batch {
    puts: Vec<Operation>,
    keys: HashSet<String>,
    bytes: usize,
}

/// The transactions that are under way, each with its keys.
struct Writer<'a> {
    kv: KvStub,
    options: &'a Options,
    pending: VecDeque<(HashSet<String>, JoinHandle<RpcResult<()>>)>,
    written: usize,
}

impl Import {
    /// Writes the keys of the input, and reports their number. After a failure, the keys written so far stay.
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let Input { reader: input, name, bytes } = self.open()?;
        // The progress bar counts the bytes that are read from the input.
        let progress = progress(bytes);
        let input = progress.wrap_read(input);
        let (sender, mut batches) = mpsc::channel(1);
        // Reading may block, and the calls under way must not wait for that.
        let format = self.format;
        let read = move || read_batches(&name, format, input, |batch| sender.blocking_send(batch).is_ok());
        let reader = std::thread::Builder::new().name("input".to_owned()).spawn(read).map_err(Failure::new)?;
        let mut writer = Writer {
            kv: self.options.kv().stub().clone(),
            options: &self.options,
            pending: VecDeque::new(),
            written: 0,
        };
        let import = async {
            while let Some(batch) = batches.recv().await {
                writer.write(batch).await?;
            }
            writer.wait_until_pending(0).await?;
            // The reader's own result comes last: its remarks, or the invalid line at which it has stopped.
            reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        let outcome = import.await;
        progress.finish_and_clear();
        let keys = writer.written;
        match outcome {
            Ok(remarks) => remarks.print(),
            Err(failure) if self.options.json => return Err(failure.with("keys", keys)),
            Err(failure) => {
                note(format_args!("imported the first {keys} keys"));
                return Err(failure);
            }
        }
        if self.options.json {
            print_line(json!({ "keys": keys }))?;
        } else {
            note(format_args!("imported {keys} keys"));
        }
        Ok(0)
    }

    /// Opens the input. A regular file, which can be read twice, is checked completely first.
    fn open(&self) -> Result<Input, Failure> {
        if self.file.as_os_str() == STANDARD_INPUT {
            return Ok(Input { reader: Box::new(io::stdin()), name: "standard input".to_owned(), bytes: None });
        }
        let name = self.file.display().to_string();
        let open = || File::open(&self.file).map_err(|error| Failure::new(format!("cannot read {name}: {error}")));
        let bytes = self.file.metadata().ok().filter(|file| file.is_file()).map(|file| file.len());
        let is_regular_file = bytes.is_some();
        if is_regular_file {
            // This pass only checks the entries, and drops the batches.
            let remarks = read_batches(&name, self.format, open()?, |_| true)?;
            if remarks.is_blank {
                let advice = "its export may have failed. If it is meant to have no keys, pass it on standard input";
                return Err(Failure::usage(format!("{name} is empty: {advice}")));
            }
        }
        Ok(Input { reader: Box::new(open()?), name, bytes })
    }
}

/// Reads the input, and passes its entries to `take` in batches, for as long as that returns true. Entries with a lease
/// or a session are only counted. An invalid entry is an error, but those before it are still passed on.
fn read_batches(
    name: &str,
    format: Format,
    input: impl Read,
    mut take: impl FnMut(Batch) -> bool,
) -> Result<Remarks, Failure> {
    let mut entries = Entries::new(name, format, input);
    let mut batch = Batch::default();
    let mut remarks = Remarks::default();
    let ended = loop {
        let Entry { key, value, lease, has_session, has_flags, may_be_base64, bytes } = match entries.read() {
            Ok(Some(entry)) => entry,
            Ok(None) => break Ok(Remarks { is_blank: entries.is_blank, ..remarks }),
            Err(failure) => break Err(failure),
        };
        // For etcd, lease 0 means none.
        if lease.is_some_and(|lease| lease != 0) {
            remarks.leased += 1;
            continue;
        }
        if has_session {
            remarks.in_session += 1;
            continue;
        }
        // The key has flags in Consul, which this store cannot keep.
        if has_flags {
            remarks.flagged += 1;
        }
        if may_be_base64 {
            remarks.ambiguous += 1;
        }
        let is_full = batch.puts.len() == TXN_PARTS_MAX || batch.bytes + bytes > BATCH_BYTES_MAX;
        // A transaction may write each key only once.
        let needs_new_batch = is_full || batch.keys.contains(&key);
        if needs_new_batch && !batch.puts.is_empty() {
            let wants_more = take(std::mem::take(&mut batch));
            if !wants_more {
                return Ok(remarks);
            }
        }
        batch.bytes += bytes;
        batch.keys.insert(key.clone());
        batch.puts.push(Operation::Put { key, value, lease: None });
    };
    if !batch.puts.is_empty() {
        take(batch);
    }
    ended
}

impl Remarks {
    fn print(&self) {
        if self.is_blank {
            note("the input is empty");
        }
        if self.leased > 0 {
            note(format_args!("keys left out because they have a lease: {}", self.leased));
        }
        if self.in_session > 0 {
            note(format_args!("keys left out because a Consul session holds them: {}", self.in_session));
        }
        if self.ambiguous > 0 {
            let advice = "if they come from Consul, import them again with `--format consul`";
            note(format_args!(
                "warning: {} of the values look like base64, and were kept so: {advice}",
                self.ambiguous
            ));
        }
        if self.flagged > 0 {
            note(format_args!("keys imported without their Consul flags: {}", self.flagged));
        }
    }
}

impl Writer<'_> {
    /// Starts the transaction of a batch, after waiting for earlier ones if necessary. Its failure is reported by a
    /// later call, or by `wait_until_pending`. Only a single entry that is very large is written before this returns.
    async fn write(&mut self, Batch { puts, keys, bytes }: Batch) -> Result<(), Failure> {
        if let [Operation::Put { key, value, .. }] = &puts[..]
            && bytes > TRANSACTED_BYTES_MAX
        {
            self.wait_until_pending(0).await?;
            if let Err(error) = self.write_large(key, value).await {
                note(format_args!("cannot import `{}`", Excerpt(key)));
                return Err(write_failed(error));
            }
            self.written += 1;
            return Ok(());
        }
        // Transactions may overtake each other, but the later of two lines with the same key must win.
        let repeats_a_key = self.pending.iter().any(|(earlier, _)| !earlier.is_disjoint(&keys));
        let pending_max = if repeats_a_key { 0 } else { BATCHES_MAX - 1 };
        self.wait_until_pending(pending_max).await?;
        let kv = self.kv.clone();
        let written = tokio::spawn(async move { kv.txn(Txn { then: puts, ..Txn::default() }).await.map(drop) });
        self.pending.push_back((keys, written));
        Ok(())
    }

    /// Writes an entry that is close to the size limit of a command.
    ///
    /// If a transaction is refused as invalid, this tries a plain put without a session, which is a few bytes smaller.
    /// A follower would add a session when it forwards that put, so each endpoint is tried in the hope that it leads.
    async fn write_large(&self, key: &str, value: &str) -> RpcResult<()> {
        let put = Operation::Put { key: key.to_owned(), value: value.to_owned(), lease: None };
        let refusal = match self.kv.txn(Txn { then: vec![put], ..Txn::default() }).await {
            Err(error) if error.code() == Code::InvalidArgument => error,
            written => return written.map(drop),
        };
        let Options { endpoints, timeout, .. } = self.options;
        for url in endpoints.urls().filter(|url| !url.starts_with(ETCD.scheme)) {
            let node = endpoints.connect()(url).with(CallOptions::new().timeout(*timeout));
            match overwrite(&node, key, value).await {
                // The put was too large by way of this node, or was not executed, so the next node may be tried.
                Err(error) if error.code() == Code::InvalidArgument || error.executed() == Executed::No => {}
                written => return written,
            }
        }
        let advice = "shorten the value, or add the leader's own URL to --endpoints";
        Err(RpcError::invalid_argument(format!("{}: {advice}", refusal.message())).not_executed())
    }

    /// Waits for the oldest transactions until at most `count` are under way, and adds their keys to `written`. Fails
    /// with the first one that has failed.
    async fn wait_until_pending(&mut self, count: usize) -> Result<(), Failure> {
        while self.pending.len() > count
            && let Some((keys, written)) = self.pending.pop_front()
        {
            // The outer error is a panic of the task, and the inner one is that of the transaction.
            written.await.map_err(Failure::new)?.map_err(write_failed)?;
            self.written += keys.len();
        }
        Ok(())
    }
}

/// Puts a key whatever its version is: it tries version 0, and then the version that the refusal names. Gives up after
/// `PUTS_MAX` puts.
async fn overwrite(node: &RpcClient, key: &str, value: &str) -> RpcResult<()> {
    let mut put = json!({ "key": key, "value": value, "version": 0 });
    for _ in 0..PUTS_MAX {
        let reply: PutReply = node.try_call("put", &put).await?;
        if reply.err.is_none() {
            return Ok(());
        }
        put["version"] = reply.version.into();
    }
    Err(RpcError::new(Code::Aborted, "others keep changing the key"))
}
