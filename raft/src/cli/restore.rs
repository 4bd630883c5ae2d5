//! `restore`: creates a new cluster from a backup.

mod changes;
mod owner;

use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use serde_json::json;

use self::changes::Changes;
pub(super) use self::owner::keeping_owner;
use super::application::Service;
use super::archive::Until;
use super::archive::rerun::rerun;
use super::archive::scratch::Scratch;
use super::archive::skips::RerunOptions;
use super::backup::input::Input;
use super::credentials::quoted;
use super::failure::Failure;
use super::output::{note, print_line};
use super::progress::progress;
use crate::archive::history::History;
use crate::backup::{NewNode, Reader, RestoredNode, mark_unfinished, restore_dyn};
use crate::program_name::{command_line, program_name};
use crate::rsm::{DynMachine, MachineType, Pauses};

/// What no restore can take back.
const CONSEQUENCES: &str = "callers may hold replies from after this moment. Their idempotency keys are unknown now, \
    so their retries run again, and timers and outboxes deliver again what they have delivered since";

const CONSEQUENCES_OF_RERUN: &str = "callers hold the old replies of the listed calls. A retry of a changed call gets \
    its new reply, and a retry of a skipped one runs";

const TASKS_ARE_PAUSED: &str = "tasks whose outcomes came later run again, with their old keys. Once the old cluster \
    is stopped and you have compared the state with your providers, resume them:";

/// Other systems restore on each machine, which gives several clusters here.
const ONE_MACHINE: &str = "restore on one machine only: the other nodes start with empty directories, and are added \
    with `member add`. Give `serve` the old node's --listen, certificates and tokens, but not its --peers";

/// Create a new cluster from a backup, or from any moment of an archive.
///
/// Writes the data directory of the first node, which must be empty or not exist. Start the node with `traitwire serve
/// --data DIR`; it forms a cluster of one node with the state of the backup. Restore on one machine
/// only. Add more nodes with `traitwire member add`; they start with empty directories.
///
/// The cluster has a new id, so that it cannot mix with the cluster that the backup came from. Its revisions, and with
/// them all fencing tokens, continue far above those of the old cluster.
///
/// With --rerun, the calls of an archive run again, without those of --skip or by the rules of this binary. Each call
/// that then goes differently is listed in a file. `traitwire log --rerun` shows the same list beforehand.
///
/// What was paused at the end of an archive is paused in the new cluster too.
///
/// If the restore fails or is interrupted, no node starts in DIR until one has succeeded, or DIR is emptied. Run by
/// root, it gives the files to the owner of DIR, or of its parent if DIR is new.
///
/// Exit codes: 0 the node can be started; 1 the backup or the directory cannot be used, or a rerun would make calls
/// fail; 2 wrong usage.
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
    /// Begin with all commands, timers and tasks paused. Look first, and then run `method resume --all`.
    #[arg(long)]
    paused: bool,
    /// Print a JSON object that describes the new cluster.
    #[arg(long)]
    json: bool,
}

impl Restore {
    pub(super) async fn run(self, service: &dyn Service) -> Result<u8, Failure> {
        let machines = [service.new_machine(), service.new_machine()];
        let data = self.data.clone();
        // A replay may take long, and should not be in vain. If root runs this, `keeping_owner` gives the new files to
        // the owner of the directory.
        keeping_owner(&data, || mark_unfinished(&data)).map_err(Failure::new)?;
        let restored = Scratch::new().run(move |scratch| self.restore(machines, scratch)).await;
        // A failure while the files were written has removed the mark with them.
        if restored.is_err() && keeping_owner(&data, || mark_unfinished(&data)).is_ok() {
            note(format_args!("no node starts in {} until a restore has succeeded, or it is emptied", data.display()));
        }
        restored.map(|()| 0)
    }

    fn restore(&self, machines: [Box<dyn DynMachine>; 2], scratch: &Path) -> Result<(), Failure> {
        let machine_type = machines[0].machine_type();
        let Some(departures) = self.rerun.read()? else {
            let [machine, _] = machines;
            let route = self.until.route(&self.file)?;
            let pauses = self.pauses(route.as_ref().map(|(history, _)| history), machine_type)?;
            let input = Input::open_route(&self.file, route.as_ref(), self.until, "restoring", machine, scratch)?;
            return self.create_node(input, pauses, machine_type);
        };
        let (history, until) = self.until.open(&self.file)?;
        let pauses = self.pauses(Some(&history), machine_type)?;
        let mut changes = Changes::create(&self.changes)?;
        let new = rerun(&history, until, &departures, machines, scratch, |line| changes.add(&line))?;
        self.rerun.check_failures(&new.tally)?;
        changes.publish_with(|| self.create_node(Input::of_past(&self.file, new.past)?, pauses, machine_type))
    }

    /// What the new cluster has paused, besides the pauses of its moment.
    fn pauses(&self, history: Option<&History>, machine_type: &MachineType) -> Result<Pauses, Failure> {
        let mut pauses = Pauses::of_restored_tasks(&(machine_type.task_types)());
        if let Some(history) = history {
            let (last_pauses, warning) = history.last_pauses()?;
            pauses.extend(last_pauses);
            if let Some(warning) = warning {
                note(format_args!("warning: {warning}"));
            }
        }
        if self.paused {
            let methods = machine_type.pausable_methods();
            if methods.is_empty() {
                return Err(Failure::usage("--paused needs a service whose commands have names"));
            }
            pauses.extend(Pauses::of(methods, "the cluster was restored, and an operator is looking at it"));
        }
        Ok(pauses)
    }

    fn create_node(&self, input: Input, mut pauses: Pauses, machine_type: &MachineType) -> Result<(), Failure> {
        let progress = progress(input.bytes());
        let name = input.name;
        let file: &mut dyn Read = &mut BufReader::new(progress.wrap_read(input.reader));
        let mut backup = Reader::open(file).map_err(|error| Failure::new(format!("{name}: {error}")))?;
        let header = backup.header().clone();
        let cluster = self.cluster.clone().unwrap_or_else(|| header.cluster.clone());
        let node = NewNode { id: self.id, cluster: cluster.clone() };
        let write = || {
            restore_dyn(&self.data, &mut backup, &node, machine_type, |state| {
                let (state, all_pauses) = std::mem::take(&mut pauses).add_to_snapshot(state)?;
                pauses = all_pauses;
                Ok(Box::new(state))
            })
        };
        let restored = keeping_owner(&self.data, write).map_err(|error| Failure::new(format!("{name}: {error}")))?;
        progress.finish_and_clear();
        for warning in restored.warnings {
            note(format_args!("warning: {warning}"));
        }
        note(if self.rerun.rerun && self.until.until.is_none() { CONSEQUENCES_OF_RERUN } else { CONSEQUENCES });
        if let Some(pauses) = pauses.describe() {
            note(format_args!("in the new cluster, {pauses}"));
        }
        let tasks = (machine_type.task_types)();
        if !tasks.is_empty() {
            let method = command_line("method");
            let commands: Vec<_> = tasks.iter().map(|task| format!("`{method} resume {}`", task.method.name)).collect();
            note(format_args!("{TASKS_ARE_PAUSED} {}", commands.join(", ")));
        }
        note(ONE_MACHINE);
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
