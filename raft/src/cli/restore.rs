//! `restore`: creates a new cluster from a backup.

mod changes;
mod owner;

use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use serde_json::json;

use self::changes::Changes;
pub(super) use self::owner::keeping_owner;
use super::application::Service;
use super::archive::scratch::{Scratch, new_playback};
use super::archive::skips::RerunOptions;
use super::archive::{Until, rerun};
use super::backup::input::Input;
use super::credentials::quoted;
use super::failure::Failure;
use super::output::{note, print_line};
use super::progress::progress;
use crate::backup::{NewNode, Reader, RestoredNode, check_directory, restore_dyn};
use crate::program_name::program_name;
use crate::rsm::{DynMachine, MachineType};

/// What no restore can take back.
const CONSEQUENCES: &str = "callers may hold replies from after this moment. Their idempotency keys are unknown now, \
    so their retries run again, and timers and outboxes deliver again what they have delivered since";

/// Create a new cluster from a backup, or from any moment of an archive.
///
/// Writes the data directory of the first node, which must be empty or not exist. Start the node with `traitwire serve
/// --data DIR`; it forms a cluster of one node with the state of the backup. Add more nodes with
/// `traitwire member add`; they start with empty directories.
///
/// The cluster has a new id, so that it cannot mix with the cluster that the backup came from. Its revisions, and with
/// them all fencing tokens, continue far above those of the old cluster.
///
/// With --rerun, the calls of an archive run again, without those of --skip or by the rules of this binary. Each call
/// that then has another outcome is listed in a file. `traitwire log --rerun` shows the same list beforehand.
///
/// If the restore is interrupted, run it again before you start the node. Run by root, it gives the files to the owner
/// of DIR, or of its parent if DIR is new.
///
/// Exit codes: 0 the node can be started; 1 the backup or the directory cannot be used, and the directory is unchanged;
/// 2 wrong usage.
#[derive(clap::Args)]
pub(super) struct Restore {
    /// The backup, `-` for standard input, or a directory of `backup --keep` or `backup --follow`.
    file: PathBuf,
    /// The data directory of the node.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// The id of the node.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    /// The name of the new cluster. By default it keeps that of the backup.
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    until: Until,
    #[command(flatten)]
    rerun: RerunOptions,
    /// The file that lists the calls that a rerun has skipped or changed. It must not exist.
    #[arg(long, value_name = "FILE", default_value = "rerun-changes.jsonl")]
    changes: PathBuf,
    /// Print a JSON object that describes the new cluster.
    #[arg(long)]
    json: bool,
}

impl Restore {
    pub(super) async fn run(self, service: &dyn Service) -> Result<u8, Failure> {
        let machines = [service.new_machine(), service.new_machine()];
        Scratch::new().run(move |scratch| self.restore(machines, scratch)).await?;
        Ok(0)
    }

    fn restore(&self, [machine, second_machine]: [Box<dyn DynMachine>; 2], scratch: &Path) -> Result<(), Failure> {
        let machine_type = machine.machine_type();
        // A replay may take long, and should not be in vain.
        check_directory(&self.data).map_err(Failure::new)?;
        let Some(departures) = self.rerun.read()? else {
            let input = Input::open_moment(&self.file, self.until, "restoring", machine, scratch)?;
            return self.create_node(input, machine_type);
        };
        let history = self.until.history.open(&self.file, self.until.until)?;
        let mut changes = Changes::create(&self.changes)?;
        let playbacks = [new_playback(machine, scratch)?, new_playback(second_machine, scratch)?];
        let past = rerun(&history, self.until.until, &departures, playbacks, |line| changes.add(&line))?;
        changes.publish_with(|| self.create_node(Input::of_past(&self.file, past)?, machine_type))
    }

    fn create_node(&self, input: Input, machine_type: &MachineType) -> Result<(), Failure> {
        let progress = progress(input.bytes());
        let name = input.name;
        let file: &mut dyn Read = &mut BufReader::new(progress.wrap_read(input.reader));
        let mut backup = Reader::open(file).map_err(|error| Failure::new(format!("{name}: {error}")))?;
        let header = backup.header().clone();
        let cluster = self.cluster.clone().unwrap_or_else(|| header.cluster.clone());
        let node = NewNode { id: self.id, cluster: cluster.clone() };
        // If root runs this, `keeping_owner` gives the new files to the owner of the directory.
        let restored = keeping_owner(&self.data, || restore_dyn(&self.data, &mut backup, &node, machine_type))
            .map_err(|error| Failure::new(format!("{name}: {error}")))?;
        progress.finish_and_clear();
        for warning in restored.warnings {
            note(format_args!("warning: {warning}"));
        }
        note(CONSEQUENCES);
        let RestoredNode { cluster_id, snapshot } = restored.node;
        if self.json {
            print_line(json!({
                "data": self.data.display().to_string(),
                "id": self.id,
                "cluster": cluster,
                "cluster_id": cluster_id,
                "revision": header.revision,
                "continues_after": snapshot.last_index,
                "from_cluster": header.cluster,
                "from_cluster_id": header.membership.cluster_id,
            }))?;
        } else {
            let mut command = format!("{} serve --id {} --data {}", program_name(), self.id, quoted(&self.data));
            // The name of the program is the default of `--cluster`.
            if cluster != program_name() {
                command += &format!(" --cluster {}", quoted(&cluster));
            }
            print_line(format_args!(
                "restored revision {} to {} as node {} of the new cluster {cluster_id}\nstart the node with: {command}",
                header.revision,
                self.data.display(),
                self.id,
            ))?;
        }
        Ok(())
    }
}
