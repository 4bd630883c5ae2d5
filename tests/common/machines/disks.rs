//! The disks of machines: small file systems that a test can fill, and the loss of files.

use std::path::PathBuf;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};

use super::{Machines, PATIENCE, SMALL_DISK_BYTES};
use crate::common::process::new_command;
use crate::common::wait::within;

impl Machines {
    /// Gives each machine a file system of [`SMALL_DISK_BYTES`]. This needs user namespaces.
    pub(crate) async fn mount_small_disks(&mut self) {
        self.mount_disks(SMALL_DISK_BYTES).await;
    }

    /// Gives each machine a file system of this size.
    ///
    /// Without root, a process can mount only in a namespace of its own. So each disk has a keeper: a process that
    /// mounts it, and then idles in `cat`. The data directory is a link into the keeper's view of the file system.
    pub(crate) async fn mount_disks(&mut self, bytes: usize) {
        let script = format!(r#"mount -t tmpfs -o size={bytes} tmpfs "$0" && echo mounted && exec cat"#);
        for id in self.ids() {
            let mount_point = self.mount_point(id);
            std::fs::create_dir(&mount_point).unwrap();

            let mut command = new_command("unshare");
            command.args(["--map-root-user", "--mount", "sh", "-c", &script]).arg(&mount_point);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
            let mut keeper = command.spawn().unwrap();
            let mut lines = BufReader::new(keeper.stdout.take().unwrap()).lines();
            let first_line = within(PATIENCE, "a mount", lines.next_line()).await.unwrap();
            assert_eq!(first_line.as_deref(), Some("mounted"), "this test needs to mount in a user namespace");

            let seen_by_keeper = format!("/proc/{}/root{}", keeper.id().unwrap(), mount_point.display());
            std::os::unix::fs::symlink(seen_by_keeper, self.data(id)).unwrap();
            self.mounts.push(keeper);
        }
    }

    /// Takes the free space of a mounted disk at once, by shrinking it to what is in use plus 64 KiB.
    pub(crate) async fn shrink_disk(&self, id: u64) {
        // Ids begin at 1.
        let keeper = &self.mounts[id as usize - 1];
        let keeper_pid = keeper.id().unwrap().to_string();
        let script = r#"mount --options-mode ignore -o "remount,size=$(($(du -sk "$0" | cut -f1) + 64))k" "$0""#;
        let mut command = new_command("nsenter");
        command.args(["--user", "--mount", "--preserve-credentials", "--target", &keeper_pid]);
        command.args(["sh", "-c", script]).arg(self.mount_point(id));
        let status = command.status().await.unwrap();
        assert!(status.success(), "the disk of node {id} cannot be shrunk: {status}");
    }

    fn mount_point(&self, id: u64) -> PathBuf {
        self.data(id).with_extension("disk")
    }

    /// Removes the data directory of a machine.
    pub(crate) fn wipe(&self, id: u64) {
        std::fs::remove_dir_all(self.data(id)).unwrap();
    }

    /// Removes the files of a node whose names begin with `prefix`.
    pub(crate) fn remove_files(&self, id: u64, prefix: &str) {
        for entry in std::fs::read_dir(self.data(id)).unwrap() {
            let entry = entry.unwrap();
            if entry.file_name().to_str().unwrap().starts_with(prefix) {
                std::fs::remove_file(entry.path()).unwrap();
            }
        }
    }
}
