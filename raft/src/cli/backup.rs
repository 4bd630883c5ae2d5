//! `backup`: saves the state of a running cluster.
//!
//! | file | its job |
//! |---|---|
//! | `sources`, `download`, `save` | which node sends a backup, its transfer, and its file |
//! | `series`, `follow` | a directory of backups, and an archive |
//! | `input`, `verify` | reading a backup or an archive |

mod download;
mod follow;
pub(super) mod input;
mod save;
mod series;
pub(super) mod sources;
mod verify;

use std::fs;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use traitwire_raft_client::replicated::Consistency;

pub(super) use self::download::Interrupted;
use self::save::{Saver, Written, already_exists};
use self::series::Series;
use super::archive::keep::{TypedKeep, keep};
use super::arguments::Endpoints;
use super::failure::Failure;
use super::files::IfExists;
use super::output::{note, print_line};
pub use super::progress::progress;
use super::timeout::Timeout;

/// The file name that means standard output, or standard input for a command that reads a backup.
pub(super) const STANDARD: &str = "-";

/// Save the state of a running cluster to a file. The cluster stays available meanwhile.
///
/// The backup is a consistent state that contains everything acknowledged before it began. It comes from a follower if
/// there is one, to spare the leader. The file has a temporary name in the same directory until it is complete and
/// synced.
///
/// With --follow, the command keeps running and saves every call too, so that any moment can be restored.
///
/// Use `traitwire restore` to start a new cluster from a backup, and `traitwire backup verify` to check one.
///
/// Exit codes: 0 the backup is complete, or after a signal the archive has all calls up to then; 1 it failed, and FILE
/// is unchanged; 2 wrong usage.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, disable_help_subcommand = true)]
pub(super) struct Backup {
    #[command(subcommand)]
    command: Option<Subcommand>,
    /// The file to write, or `-` for standard output. With --keep or --follow, a directory that exists.
    #[arg(long, value_name = "FILE", required = true)]
    out: Option<PathBuf>,
    /// Replace FILE if it exists.
    #[arg(long)]
    force: bool,
    /// Name the backup after the time in UTC, and then delete older ones with such names: all but a count such as 7, or
    /// all that a time such as 7d does not need. With a count, older ones are deleted early if that makes enough room
    /// on a full disk. The last intact backup of each cluster always stays, and so does what the archiver of the
    /// directory keeps.
    #[arg(long, value_name = "COUNT|TIME", value_parser = keep)]
    keep: Option<TypedKeep>,
    /// Keep an archive: a backup now and then, and the log after it. The default of --keep is then that of the last
    /// archiver in the directory, or else 7d.
    #[arg(long, conflicts_with_all = ["stale", "json", "timeout"])]
    follow: bool,
    /// Take the state of the node that has come furthest, as it is. This needs no leader and no free disk on any node,
    /// but may lack acknowledged commands. The output names its revision. It cannot join a series of --keep.
    #[arg(long, conflicts_with = "keep")]
    stale: bool,
    #[command(flatten)]
    timeout: Timeout,
    #[command(flatten)]
    endpoints: Endpoints,
    /// Print a JSON object that describes the backup. Cannot be combined with `--out -`.
    #[arg(long)]
    json: bool,
}

#[derive(clap::Subcommand)]
enum Subcommand {
    Verify(verify::Verify),
}

impl Backup {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        if let Some(Subcommand::Verify(verify)) = &self.command {
            return verify.run();
        }
        let out = self.out.as_deref().ok_or_else(|| Failure::usage("--out is missing"))?;
        let consistency = if self.stale { Consistency::Stale } else { Consistency::Linearizable };
        let saver = Saver { endpoints: &self.endpoints, consistency, deadline: self.timeout.start() };
        if self.keep.is_some_and(|typed| typed.has_bare_m) {
            note("warning: in --keep, `m` means minutes. Write months as days, such as 90d, and minutes as 30min");
        }
        let keep = self.keep.map(|typed| typed.keep);
        if self.follow {
            check_directory(out, "--follow")?;
            follow::run(out, keep, &self.endpoints).await?;
        } else if let Some(keep) = keep {
            check_directory(out, "--keep")?;
            let series = Series::new(out, keep);
            let (written, history) = series.add(&saver).await?;
            self.print(&written)?;
            series.prune_after(&written, history)?;
        } else if out == Path::new(STANDARD) {
            self.check_standard_output()?;
            note(saver.write_to_standard_output().await?.text());
        } else {
            self.check_file(out)?;
            let if_exists = if self.force { IfExists::Replace } else { IfExists::Fail };
            let written = saver.write_to_file(out, if_exists).await.map_err(|unsaved| unsaved.failure)?;
            self.print(&written)?;
        }
        Ok(0)
    }

    fn print(&self, written: &Written) -> Result<(), Failure> {
        if self.json { print_line(written.json()) } else { print_line(written.text()) }
    }

    fn check_standard_output(&self) -> Result<(), Failure> {
        if self.json {
            return Err(Failure::usage("`--json` and `--out -` both write to standard output: use only one of them"));
        }
        if io::stdout().is_terminal() {
            return Err(Failure::usage("standard output is a terminal: write the backup to a file or a pipe"));
        }
        Ok(())
    }

    /// Checks before the backup begins that the file may be written.
    fn check_file(&self, out: &Path) -> Result<(), Failure> {
        match fs::symlink_metadata(out) {
            Ok(metadata) if !metadata.is_file() => Err(Failure::new(format!(
                "{} is not a regular file: choose another name, or use `--out -`",
                out.display()
            ))),
            Ok(_) if !self.force => Err(already_exists(out)),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

/// The directory is not created, because a missing one is often a volume that is not mounted.
fn check_directory(out: &Path, option: &str) -> Result<(), Failure> {
    if out.is_dir() {
        return Ok(());
    }
    Err(Failure::usage(format_args!(
        "with {option}, --out must be a directory: {} is not, so create it first",
        out.display()
    )))
}
