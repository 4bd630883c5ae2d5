//! `state`: shows what a cluster or a backup stores. `state export` has a file of its own.

mod export;
mod source;
mod summary;

use serde::Serialize;
use traitwire::log::Excerpt;

use self::source::{Reader, Source, not_found};
use super::application::Service;
use super::arguments::JsonFailures;
use super::failure::Failure;
use super::output::{note, print_line};
use super::signals::or_signal;
use crate::program_name::command_line;
use crate::reflect::json::quoted;
use crate::rsm::inspect::PAGE_ITEMS_MAX;
use crate::services::state::{StateEventsArgs, StateGetArgs, StateKeyArgs, StateRow, StateRowsArgs, StateTimersArgs};

/// Show and export the state of a cluster: its tables and fields, timers, events and idempotency keys.
///
/// These commands change nothing, and need the permission to take a backup. With --backup they read a backup, any
/// moment of an archive, or the result of a --rerun, in place of a cluster.
///
/// A field is named by its service and its path, such as `jobs.open`, or only by its path if that is unique. A key is
/// JSON, and a text needs no quotes.
///
/// Exit codes: 0 done; 1 the call failed, or a row cannot be read; 2 wrong usage, such as an unknown table; 3 the row,
/// the timer or the key does not exist.
#[derive(clap::Subcommand)]
pub(super) enum State {
    /// List the tables and the other fields with their sizes, and count the timers and the idempotency keys.
    ///
    /// This reads no row, so it is quick whatever the size of the state.
    ///
    /// Exit codes: 0 done; 1 the call failed; 2 wrong usage.
    Tables {
        /// Print a JSON object.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        source: Source,
    },
    /// Print the value of one row, or of a field that is not a table, as JSON.
    ///
    /// The row of a set has the value null.
    ///
    /// Exit codes: 0 done; 1 the call failed, or the row cannot be read; 2 wrong usage, such as an unknown table or a
    /// key of the wrong type; 3 the row does not exist.
    Get {
        /// The name of a table, a map or another field.
        table: String,
        /// The key of the row, such as `17`, `ada` or `["ada",17]`.
        #[arg(id = "row", value_name = "KEY", allow_negative_numbers = true)]
        key: Option<String>,
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        _json: JsonFailures,
    },
    /// Print the rows of a table or a map, as lines of JSON.
    ///
    /// Each line is `{"key","value"}`, or has `error` or `cut` in place of `value`. Commands may run between two pages
    /// of a long list, so use `export` for rows of one revision.
    ///
    /// Exit codes: 0 done; 1 the call failed, or a row cannot be read; 2 wrong usage, such as an unknown table or a key
    /// of the wrong type; 3 a map lacks the key of --from.
    List(List),
    /// Print timers and tasks as lines of JSON.
    ///
    /// The failed timers come first, then the paused ones, the pending ones by their due time, the failed tasks and the
    /// pending tasks. Each line is `{"service","key","due","failed","method","arguments"}`. A timer that waits for
    /// `method resume` also has `"paused":true`, and a task has `"task":{"started","failures","error"}`.
    ///
    /// Exit codes: 0 done; 1 the call failed; 2 wrong usage; 3 no timer or task has this key.
    Timers {
        /// Print only those with this key, as given to `cx.timer` or `cx.task`.
        #[arg(id = "timer", value_name = "KEY", allow_negative_numbers = true)]
        key: Option<String>,
        /// Print only those that have failed.
        #[arg(long)]
        failed: bool,
        #[command(flatten)]
        limit: Limit,
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        _json: JsonFailures,
    },
    /// Print the latest events as lines of JSON, newest first.
    ///
    /// Each line is `{"revision","date","stream","events"}`, with the events of one command.
    ///
    /// Exit codes: 0 done; 1 the call failed; 2 wrong usage.
    Events {
        #[command(flatten)]
        limit: Limit,
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        _json: JsonFailures,
    },
    /// Show whether a command with an idempotency key has run, and what it has returned.
    ///
    /// Prints `{"caller","expires","method","reply","error"}` for each caller that has used the key.
    ///
    /// Exit codes: 0 a command has used the key; 1 the call failed; 2 wrong usage; 3 none has, or the key has expired.
    Key {
        /// The key, as in the header `Idempotency-Key`.
        #[arg(id = "idempotency_key", value_name = "KEY")]
        key: String,
        /// Look only at the keys of the caller with this name.
        #[arg(long, value_name = "NAME")]
        caller: Option<String>,
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        _json: JsonFailures,
    },
    Export(export::Export),
}

#[derive(clap::Args)]
#[command(about = None, long_about = None)]
pub(super) struct List {
    /// The name of a table or a map.
    table: String,
    /// Print only the rows for which this holds, such as 'attempt > 2'. A condition has a field, one of `=`, `!=`,
    /// `<`, `<=`, `>`, `>=` and `contains`, and a value. The field is a path into the row's value, such as
    /// `payload.to`, or begins with `$key` or `$value`. The value is JSON, and a text needs no quotes. Can be repeated:
    /// then all must hold. The command reads one page after the other, until --limit rows have matched.
    #[arg(long = "where", value_name = "CONDITION")]
    conditions: Vec<String>,
    /// Begin at this key.
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    from: Option<String>,
    /// Print only the keys that begin with this text, or with these parts of a tuple or a struct.
    #[arg(long, allow_negative_numbers = true)]
    prefix: Option<String>,
    /// Print the highest keys first.
    #[arg(long)]
    reverse: bool,
    #[command(flatten)]
    limit: Limit,
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    _json: JsonFailures,
}

#[derive(clap::Args)]
#[command(about = None, long_about = None)]
pub(super) struct Limit {
    /// Print at most this many lines.
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    limit: u64,
}

impl State {
    pub(super) async fn run(self, service: &dyn Service) -> Result<u8, Failure> {
        let source = match &self {
            Self::Export(_) => None,
            Self::List(List { source, .. })
            | Self::Tables { source, .. }
            | Self::Get { source, .. }
            | Self::Timers { source, .. }
            | Self::Events { source, .. }
            | Self::Key { source, .. } => Some(source),
        };
        // A signal drops the command, which removes the rows of a backup.
        if source.is_some_and(Source::is_backup) {
            or_signal(Box::pin(self.print(service))).await
        } else {
            self.print(service).await
        }
    }

    async fn print(self, service: &dyn Service) -> Result<u8, Failure> {
        match self {
            Self::Tables { json, source } => {
                let reply = source.connect(service).await?.call(async |node| node.tables().await).await?;
                if json { print_json(&reply) } else { print_line(summary::text(&reply)) }?;
            }
            Self::Get { table, key, source, .. } => {
                print_value(&mut source.connect(service).await?, table, key).await?;
            }
            Self::List(list) => list.print(service).await?,
            Self::Timers { key, failed, limit, source, .. } => {
                let args = StateTimersArgs { key, failed, cursor: None, limit: None };
                print_timers(&mut source.connect(service).await?, args, &limit).await?;
            }
            Self::Events { limit, source, .. } => {
                let mut reader = source.connect(service).await?;
                let read_page = async |cursor: Option<String>, limit| {
                    let args = StateEventsArgs { cursor, limit: Some(limit) };
                    let page = reader.call(async |node| node.events(args.clone()).await).await?;
                    Ok((page.commands, page.next))
                };
                limit.print_pages(read_page, print_json).await?;
            }
            Self::Key { key, caller, source, .. } => {
                print_uses(&mut source.connect(service).await?, StateKeyArgs { key, caller }).await?;
            }
            Self::Export(export) => return export.run(service).await,
        }
        Ok(0)
    }
}

async fn print_value(reader: &mut Reader, table: String, key: Option<String>) -> Result<(), Failure> {
    let args = StateGetArgs { table, key, value_bytes: None };
    let reply = reader.call(async |node| node.get(args.clone()).await).await?;
    let table = Excerpt(&reply.table);
    match reply.row {
        None => {
            let key = args.key.unwrap_or_default();
            Err(not_found(format!("`{table}` has no row with the key `{}`", Excerpt(&key))))
        }
        Some(StateRow { error: Some(error), .. }) => Err(Failure::new(format!("in `{table}`, {error}"))),
        Some(StateRow { cut: Some(_), .. }) => Err(Failure::new(format!(
            "this value is too large for the node to send between its commands: `{} export --table {table}` has it",
            command_line("state")
        ))),
        Some(StateRow { value, .. }) => print_line(value),
    }
}

/// How much of a row `list` shows as an example.
const EXAMPLE_BYTES_MAX: u32 = 400;

impl List {
    async fn print(self, service: &dyn Service) -> Result<(), Failure> {
        let Self { table, conditions, from, prefix, reverse, limit, source, .. } = self;
        let is_filtered = !conditions.is_empty();
        let args = StateRowsArgs { table, from, prefix, reverse, conditions, ..StateRowsArgs::default() };
        let mut reader = source.connect(service).await?;
        let read_page = async |cursor: Option<String>, limit| {
            // With conditions, a node counts the rows that it tests. `--limit 1` must not cost a call for each row.
            let limit = if is_filtered { PAGE_ITEMS_MAX } else { limit };
            let args = StateRowsArgs { cursor, limit: Some(limit), ..args.clone() };
            let page = reader.call(async |node| node.rows(args.clone()).await).await?;
            Ok((page.rows, page.next))
        };
        let mut printed_rows = 0;
        let mut incomplete_rows = 0;
        let print_row = |StateRow { key, value, cut, error }: &StateRow| {
            printed_rows += 1;
            let (member, text) = match (error, cut) {
                (Some(error), _) => ("error", error),
                (None, Some(cut)) => ("cut", cut),
                (None, None) => return print_line(format_args!(r#"{{"key":{key},"value":{value}}}"#)),
            };
            incomplete_rows += 1;
            print_line(format_args!(r#"{{"key":{key},"{member}":{}}}"#, quoted(text)))
        };
        limit.print_pages(read_page, print_row).await?;
        // A misspelled field matches nothing, and a row shows what the fields are called.
        if is_filtered && printed_rows == 0 {
            let value_bytes = Some(EXAMPLE_BYTES_MAX);
            let first = StateRowsArgs { conditions: Vec::new(), limit: Some(1), value_bytes, ..args };
            if let Some(row) = reader.call(async |node| node.rows(first.clone()).await).await?.rows.first() {
                let value = row.cut.as_deref().unwrap_or(row.value.get());
                note(format_args!("no row matches; the value of the first one is {value}"));
            }
        }
        if incomplete_rows > 0 {
            let message = format!("{incomplete_rows} of these rows cannot be read, or are too large to be listed");
            return Err(Failure::new(message));
        }
        Ok(())
    }
}

async fn print_timers(reader: &mut Reader, args: StateTimersArgs, limit: &Limit) -> Result<(), Failure> {
    let read_page = async |cursor: Option<String>, limit| {
        let args = StateTimersArgs { cursor, limit: Some(limit), ..args.clone() };
        let page = reader.call(async |node| node.timers(args.clone()).await).await?;
        Ok((page.timers, page.next))
    };
    let printed = limit.print_pages(read_page, print_json).await?;
    match args.key {
        Some(key) if printed == 0 => Err(not_found(format!("there is no such timer with the key `{}`", Excerpt(&key)))),
        Some(_) | None => Ok(()),
    }
}

async fn print_uses(reader: &mut Reader, args: StateKeyArgs) -> Result<(), Failure> {
    let reply = reader.call(async |node| node.key(args.clone()).await).await?;
    if reply.uses.is_empty() {
        let message = format!("no command has used the key `{}`, or the key has expired", Excerpt(&args.key));
        return Err(not_found(message));
    }
    reply.uses.iter().try_for_each(print_json)
}

fn print_json<T: Serialize>(item: &T) -> Result<(), Failure> {
    print_line(serde_json::to_string(item).map_err(Failure::new)?)
}

impl Limit {
    /// Prints the items of one page after the other, up to the limit, and returns their number. `read_page` gets a
    /// cursor and the number of wanted items, and returns any number of items and the next cursor.
    async fn print_pages<T>(
        &self,
        mut read_page: impl AsyncFnMut(Option<String>, u32) -> Result<(Vec<T>, Option<String>), Failure>,
        mut print: impl FnMut(&T) -> Result<(), Failure>,
    ) -> Result<u64, Failure> {
        let mut printed = 0;
        let mut cursor = None;
        while printed < self.limit {
            let wanted = (self.limit - printed).min(PAGE_ITEMS_MAX.into()) as u32;
            let (mut items, next) = read_page(cursor, wanted).await?;
            let is_last = next.is_none() && items.len() <= wanted as usize;
            items.truncate(wanted as usize);
            items.iter().try_for_each(&mut print)?;
            printed += items.len() as u64;
            if is_last {
                return Ok(printed);
            }
            cursor = next;
        }
        note(format_args!("these are the first {printed}: raise --limit for more"));
        Ok(printed)
    }
}
