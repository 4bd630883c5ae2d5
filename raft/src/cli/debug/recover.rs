//! `recover`, which is also `debug recover`: makes a new cluster from the data of the last node that is left, or lets a
//! node pass over a command that it cannot apply.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde_json::json;
use traitwire::log::Excerpt;

use crate::backup::{Recovered, skip_entry};
use crate::cli::application::Service;
use crate::cli::failure::Failure;
use crate::cli::output::{note, print_line};
use crate::cli::restore::keeping_owner;
use crate::storage::RealDisk;
use crate::storage::directory::SnapshotScan;
use crate::storage::wal::{remains, truncate_at_damage};

/// Turn a node's data directory into a new cluster of one node. Use this only if a quorum of the nodes is lost forever.
///
/// The new cluster keeps everything that the directory contains. Writes that were acknowledged but never reached this
/// node are lost, so choose the directory with the newest entries; `traitwire debug wal` shows them. Nodes of the old
/// cluster cannot join with their data: start them with empty directories.
///
/// Stop the node first, and copy its directory in case you want to try something else later. If the recovery is
/// interrupted, run it again; the node does not start before.
///
/// With --skip-entry, the cluster stays as it is, and the node passes over one command of the log. That is the way out
/// if a command stops every node, and no binary can run it. Stop all nodes, and run it with the same index for the
/// directory of each: nodes that pass over different commands have different states, and exit.
///
/// Exit codes: 0 the node can be started; 1 the directory cannot be used; 2 wrong usage.
#[derive(clap::Args)]
pub(crate) struct Recover {
    /// The data directory of the node.
    #[arg(id = "folder", value_name = "DIR")]
    directory: PathBuf,
    /// Confirm that the old cluster is given up.
    #[arg(long, conflicts_with = "skip_entry")]
    force_new_cluster: bool,
    /// If the log is damaged, keep it up to the damage. All later writes are lost, even acknowledged ones. The
    /// files that this changes are first copied to a subdirectory.
    #[arg(long, conflicts_with = "skip_entry")]
    truncate_log: bool,
    /// Pass over the command with this index in the log, and change nothing else.
    #[arg(long, value_name = "INDEX")]
    skip_entry: Option<u64>,
    /// Print a JSON object.
    #[arg(long)]
    json: bool,
}

impl Recover {
    pub(in crate::cli) fn run(self, service: &dyn Service) -> Result<u8, Failure> {
        if let Some(index) = self.skip_entry {
            return self.skip(index);
        }
        if !self.force_new_cluster {
            return Err(Failure::usage(
                "this gives up the old cluster: writes that were acknowledged but never reached this node are lost, \
                 and the other nodes cannot return with their data. If a quorum of the nodes can still be started, \
                 start them instead. To continue, add --force-new-cluster",
            ));
        }
        // If root runs this, `keeping_owner` gives the new files to the owner of the directory, so that the node can
        // use them.
        if self.truncate_log {
            keeping_owner(&self.directory, || self.truncate())?;
        }
        let recovered = keeping_owner(&self.directory, || service.recover(&self.directory)).map_err(Failure::new)?;
        self.report(&recovered)
    }

    /// Prints what the new cluster has kept and lost.
    fn report(&self, recovered: &Recovered) -> Result<u8, Failure> {
        let Recovered { cluster, node, cluster_id_before, members_before, .. } = recovered;
        let Recovered { last_index, last_term, committed_index, cluster_id, snapshot, .. } = recovered;
        if self.json {
            print_line(json!({
                "data": self.directory.display().to_string(), "id": node, "cluster": cluster,
                "cluster_id": cluster_id, "cluster_id_before": cluster_id_before, "members_before": members_before,
                "last_index_before": last_index, "last_term_before": last_term,
                "committed_index_before": committed_index, "revision": snapshot.last_index,
            }))?;
            return Ok(0);
        }
        let before = cluster_id_before.map_or_else(|| "without an id".to_owned(), |id| id.to_string());
        let members: Vec<_> = members_before.iter().map(ToString::to_string).collect();
        print_line(format_args!(
            "{}: node {node} of cluster `{}` now forms the new cluster {cluster_id}",
            self.directory.display(),
            Excerpt(cluster)
        ))?;
        let members = if members.is_empty() { "unknown".to_owned() } else { members.join(", ") };
        print_line(format_args!("old cluster: {before}, nodes: {members}"))?;
        print_line(format_args!(
            "kept: all entries up to index {last_index} of term {last_term}. The latest of them may never have been \
             acknowledged"
        ))?;
        print_line(format_args!(
            "lost: everything that was acknowledged after index {last_index}. To add other nodes to the new cluster, \
             start them with empty directories"
        ))?;
        Ok(0)
    }

    /// Cuts the log at its damage, after copying the files that this changes.
    fn truncate(&self) -> Result<(), Failure> {
        // `remains` reads whatever is still intact. Its `owner` is the node that a header of the log names.
        if remains(&RealDisk::view(&self.directory)).owner.is_none() {
            let why = "has no log with an intact header: check the path, or restore a backup";
            return Err(Failure::new(format!("{} {why}", self.directory.display())));
        }
        let disk = RealDisk::new(&self.directory).map_err(Failure::new)?;
        // A log is of no use without its snapshot, so this checks the snapshot before anything is changed.
        SnapshotScan::all(&disk).map_err(Failure::new)?;
        let copies = self.directory.join(format!("damaged-log-{:08x}", fastrand::u32(..)));
        // `truncate_at_damage` calls this for each file before it changes it, and returns where it has cut, if at all.
        let keep = |name: &str| copy_once(&self.directory.join(name), &copies);
        if let Some((file, offset)) = truncate_at_damage(&disk, keep).map_err(Failure::new)? {
            note(format_args!("dropped the log from byte {offset} of {} on", file.display()));
            note(format_args!("{} has the files as they were: delete it once the node works", copies.display()));
        }
        Ok(())
    }

    /// Runs `--skip-entry`: makes the node pass over the command at `index`, and prints that command.
    fn skip(&self, index: u64) -> Result<u8, Failure> {
        // If root runs this, `keeping_owner` gives the rewritten file to the owner of the directory.
        let command = keeping_owner(&self.directory, || skip_entry(&self.directory, index)).map_err(Failure::new)?;
        if self.json {
            print_line(json!({ "data": self.directory.display().to_string(), "skipped": index, "command": command }))?;
            return Ok(0);
        }
        print_line(format_args!(
            "{}: the node will skip the command at index {index}: {}",
            self.directory.display(),
            Excerpt(&command)
        ))?;
        print_line("Do the same for every other node of the cluster before you start them")?;
        Ok(0)
    }
}

/// Copies a file into a directory and syncs it, unless it is there already.
fn copy_once(file: &Path, directory: &Path) -> io::Result<()> {
    let copy = directory.join(file.file_name().unwrap_or_default());
    if !copy.exists() {
        fs::create_dir_all(directory)?;
        fs::copy(file, &copy)?;
    }
    fs::File::open(&copy)?.sync_all()?;
    crate::publish::sync_directory(directory)
}
