//! Tells one binary from another.

use std::fs::File;
use std::io::{self, Read};
use std::sync::LazyLock;

use crate::platform;
use crate::rsm::Digest;

/// A number that changes whenever another executable, or another state machine in it, runs on the data.
pub(in crate::rsm) fn binary_id(machine_name: &str) -> u64 {
    // A binary that cannot be read counts as a new one at each start, which only costs time.
    static EXECUTABLE: LazyLock<u64> =
        LazyLock::new(|| open_executable().and_then(checksum).unwrap_or_else(|_| fastrand::u64(..)));
    // A simulated run must not depend on how the test was built.
    let executable = if platform::is_simulated() { 0 } else { *EXECUTABLE };
    Digest::hash(executable, machine_name.as_bytes())
}

fn open_executable() -> io::Result<File> {
    // The file at the executable's path may be the next release already. On Linux, this link has the one that runs.
    File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?))
}

/// The CRC-32 and the length of a file. Its date says nothing, because Nix and Bazel give all files the same.
fn checksum(mut file: impl Read) -> io::Result<u64> {
    let mut crc = crc32fast::Hasher::new();
    let mut length = 0_u64;
    let mut buffer = vec![0; 64 << 10];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok((length << 32) | u64::from(crc.finalize())),
            Ok(count) => {
                crc.update(&buffer[..count]);
                length += count as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_one_length_are_told_apart_by_any_byte() {
        let file = vec![7; 200_000];
        let original = checksum(&file[..]).unwrap();
        assert_eq!(checksum(&file[..]).unwrap(), original);
        for position in [0, 100_000, 199_999] {
            let mut changed = file.clone();
            changed[position] = 8;
            assert_ne!(checksum(&changed[..]).unwrap(), original, "byte {position}");
        }
    }
}
