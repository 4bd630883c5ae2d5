//! `traitwire kv import`: a thread reads lines into transactions, of which several are under way at a time.

use std::collections::{HashSet, VecDeque};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::PathBuf;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use traitwire::RpcResult;
use traitwire_kv::services::kv::{KvStub, Operation, TXN_PARTS_MAX, Txn};
use traitwire_schema::text::{BYTE_ORDER_MARK, is_utf16};

use super::keys::write_failed;
use super::{Options, STANDARD_INPUT, TEXT_BYTES_MAX, check_size};
use crate::cli::arguments::key;
use crate::cli::backup::progress;
use crate::cli::failure::Failure;
use crate::cli::output::{note, print_line};

/// A transaction with several keys has at most this many bytes of lines. etcd accepts 1.5 MiB.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// How many transactions are under way.
const BATCHES_MAX: usize = 16;
/// A line may spell out each character of its value as `\uXXXX`.
const LINE_BYTES_MAX: usize = 6 * TEXT_BYTES_MAX;

/// Write the keys of a file that `kv export` has printed.
///
/// Each line is a JSON object `{"key","value"}`. Keys that exist are overwritten, and others stay. Of two lines with
/// the same key, the later one counts. A file is checked completely before anything is written; standard input is
/// written up to a line that is invalid. The import is not one transaction: if it fails, run it again.
///
/// Exit codes: 0 done; 1 a call failed; 2 wrong usage, or a line is invalid; 5 a call may or may not have been applied.
/// With --json, the output is `{"keys"}`.
#[derive(clap::Args)]
pub(in crate::cli) struct Import {
    /// The file, or `-` for standard input.
    #[arg(default_value = STANDARD_INPUT)]
    file: PathBuf,
    #[command(flatten)]
    options: Options,
}

/// A line of `kv export`, or of `kv list --json` for a key without a lease.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    key: String,
    value: String,
    #[serde(default, rename = "version")]
    _version: IgnoredAny,
    #[serde(default, rename = "revision")]
    _revision: IgnoredAny,
}

/// A file, or standard input.
type Input = Box<dyn Read + Send>;

/// The puts of one transaction.
#[derive(Default)]
struct Batch {
    puts: Vec<Operation>,
    keys: HashSet<String>,
    bytes: usize,
}

/// The transactions that are under way, each with its keys.
struct Writer {
    kv: KvStub,
    pending: VecDeque<(HashSet<String>, JoinHandle<RpcResult<()>>)>,
    written: usize,
}

impl Import {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let (input, name, bytes) = self.open()?;
        let progress = progress(bytes);
        let input = progress.wrap_read(input);
        let (sender, mut batches) = mpsc::channel(1);
        // Reading may block, and the calls under way must not wait for that.
        let read = move || read_batches(&name, input, |batch| sender.blocking_send(batch).is_ok());
        let reader = std::thread::Builder::new().name("input".to_owned()).spawn(read).map_err(Failure::new)?;
        let mut writer = Writer { kv: self.options.kv().stub().clone(), pending: VecDeque::new(), written: 0 };
        let written = async {
            while let Some(batch) = batches.recv().await {
                writer.write(batch).await?;
            }
            writer.wait_until_pending(0).await?;
            reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        let written = written.await;
        progress.finish_and_clear();
        let keys = writer.written;
        match written {
            Err(failure) if self.options.json => return Err(failure.with("keys", keys)),
            Err(failure) => {
                note(format_args!("imported the first {keys} keys"));
                return Err(failure);
            }
            Ok(()) if self.options.json => print_line(json!({ "keys": keys }))?,
            Ok(()) => note(format_args!("imported {keys} keys")),
        }
        Ok(0)
    }

    /// The input with its name and its size. A regular file is checked first.
    fn open(&self) -> Result<(Input, String, Option<u64>), Failure> {
        if self.file.as_os_str() == STANDARD_INPUT {
            return Ok((Box::new(io::stdin()), "standard input".to_owned(), None));
        }
        let name = self.file.display().to_string();
        let open = || File::open(&self.file).map_err(|error| Failure::new(format!("cannot read {name}: {error}")));
        let bytes = self.file.metadata().ok().filter(|file| file.is_file()).map(|file| file.len());
        if bytes.is_some() {
            read_batches(&name, open()?, |_| true)?;
        }
        Ok((Box::new(open()?), name, bytes))
    }
}

/// Passes the lines to `take` in batches, for as long as that returns true.
fn read_batches(name: &str, input: impl Read, mut take: impl FnMut(Batch) -> bool) -> Result<(), Failure> {
    let (mut input, mut line, mut batch) = (BufReader::new(input), Vec::new(), Batch::default());
    let mut ended = Ok(());
    for number in 1_u64.. {
        line.clear();
        let read = (&mut input).take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line);
        if read.map_err(|error| Failure::new(format!("cannot read {name}: {error}")))? == 0 {
            break;
        }
        let Line { key, value, .. } = match parse(&line) {
            Ok(Some(parsed)) => parsed,
            Ok(None) => continue,
            Err(why) => {
                ended = Err(Failure::usage(format!("{name}, line {number}: {why}")));
                break;
            }
        };
        let is_full = batch.puts.len() == TXN_PARTS_MAX || batch.bytes + line.len() > BATCH_BYTES_MAX;
        if (is_full || batch.keys.contains(&key)) && !batch.puts.is_empty() && !take(std::mem::take(&mut batch)) {
            return Ok(());
        }
        batch.bytes += line.len();
        batch.keys.insert(key.clone());
        batch.puts.push(Operation::Put { key, value, lease: None });
    }
    if !batch.puts.is_empty() {
        take(batch);
    }
    ended
}

/// Reads a line, which may be empty.
fn parse(line: &[u8]) -> Result<Option<Line>, String> {
    if is_utf16(line) {
        return Err("this is UTF-16: save it as UTF-8".to_owned());
    }
    if line.len() > LINE_BYTES_MAX {
        return Err(format!("a line has at most {LINE_BYTES_MAX} bytes"));
    }
    // Files that were joined have the mark in the middle.
    let line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line).trim_ascii();
    let line = std::str::from_utf8(line).map_err(|_| "this is not UTF-8: save it as UTF-8")?;
    if line.is_empty() {
        return Ok(None);
    }
    let expected = r#"write each key on a line of its own, as {"key":"a","value":"1"}"#;
    if !line.starts_with('{') {
        return Err(expected.to_owned());
    }
    let parsed: Line = serde_json::from_str(line).map_err(|error| {
        let error = error.to_string();
        format!("{}: {expected}", error.split(" at line ").next().unwrap_or_default())
    })?;
    key(&parsed.key)?;
    if line.len() > BATCH_BYTES_MAX {
        check_size(&parsed.key, &parsed.value).map_err(|failure| failure.to_string())?;
    }
    Ok(Some(parsed))
}

impl Writer {
    async fn write(&mut self, Batch { puts, keys, .. }: Batch) -> Result<(), Failure> {
        // Transactions may overtake each other.
        let repeats = self.pending.iter().any(|(earlier, _)| !earlier.is_disjoint(&keys));
        self.wait_until_pending(if repeats { 0 } else { BATCHES_MAX - 1 }).await?;
        let kv = self.kv.clone();
        let written = tokio::spawn(async move { kv.txn(Txn { then: puts, ..Txn::default() }).await.map(drop) });
        self.pending.push_back((keys, written));
        Ok(())
    }

    async fn wait_until_pending(&mut self, count: usize) -> Result<(), Failure> {
        while self.pending.len() > count
            && let Some((keys, written)) = self.pending.pop_front()
        {
            written.await.map_err(Failure::new)?.map_err(write_failed)?;
            self.written += keys.len();
        }
        Ok(())
    }
}
