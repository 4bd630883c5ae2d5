//! A disk that takes a chosen time for each read of rows, as a network volume does. It is the library `slow_disk.c`.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::PathBuf;
use std::time::Duration;

use tempfile::TempDir;

use super::process::new_command;

/// The size of `struct disk`.
const SHARED_BYTES: usize = 32;

/// It has no delay at first.
#[derive(Debug)]
pub(crate) struct SlowDisk(TempDir);

/// The delayed reads since the delay was last set.
#[derive(Debug)]
pub(crate) struct Reads {
    pub(crate) all: u64,
    pub(crate) of_main_threads: u64,
    /// The most that one process has had under way.
    pub(crate) most_at_once: u64,
}

impl SlowDisk {
    /// Compiles the library.
    pub(crate) async fn new() -> Self {
        let disk = Self(tempfile::tempdir().unwrap());
        let source = disk.0.path().join("slow_disk.c");
        fs::write(&source, include_str!("slow_disk.c")).unwrap();
        let mut compiler = new_command("cc");
        compiler.args(["-shared", "-fPIC", "-O2", "-Wall", "-Wextra", "-Wconversion", "-Werror", "-o"]);
        let output = compiler.arg(disk.library()).arg(source).output().await.expect("a C compiler is installed");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        fs::write(disk.shared(), [0; SHARED_BYTES]).unwrap();
        // PostgreSQL may run as another user.
        fs::set_permissions(disk.0.path(), Permissions::from_mode(0o755)).unwrap();
        fs::set_permissions(disk.shared(), Permissions::from_mode(0o666)).unwrap();
        disk
    }

    fn library(&self) -> PathBuf {
        self.0.path().join("slow_disk.so")
    }

    fn shared(&self) -> PathBuf {
        self.0.path().join("shared")
    }

    /// The variables that put a process on this disk.
    pub(crate) fn variables(&self) -> [(&'static str, PathBuf); 2] {
        [("LD_PRELOAD", self.library()), ("SLOW_DISK", self.shared())]
    }

    /// Sets the delay of a read for all processes on this disk, and resets the counts.
    pub(crate) fn set_delay(&self, delay: Duration) {
        let mut shared = [0; SHARED_BYTES];
        shared[..8].copy_from_slice(&u64::try_from(delay.as_micros()).unwrap().to_ne_bytes());
        // The processes have mapped the file, so it must not be truncated.
        File::options().write(true).open(self.shared()).unwrap().write_all_at(&shared, 0).unwrap();
    }

    pub(crate) fn reads(&self) -> Reads {
        let shared = fs::read(self.shared()).unwrap();
        let (fields, _) = shared.as_chunks();
        let field = |position: usize| u64::from_ne_bytes(fields[position]);
        Reads { all: field(1), of_main_threads: field(2), most_at_once: field(3) }
    }
}
