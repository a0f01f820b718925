//! Probes a device for an existing file system or partition table, before it is overwritten.

#![forbid(unsafe_code)]

mod unused;

use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

pub use unused::{Occupied, check_unclaimed, check_unformatted};

/// The program that probes a device's contents. wipefs(8) from util-linux recognizes file systems, RAID
/// members and partition tables.
const PROGRAM: &str = "wipefs";

/// The reason why a device could not be probed.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("{}: {}", PROGRAM, .0)]
    Spawn(std::io::Error),
    #[error("{}: {}", PROGRAM, .0)]
    Failed(ExitStatus),
}

/// Returns a sentence about the signature found on `device`, or `None` if there is none.
///
/// # Errors
/// If wipefs cannot be run or fails.
pub fn probe(device: &Path) -> Result<Option<String>, ProbeError> {
    let output = Command::new(PROGRAM)
        .args(["--no-act", "--noheadings", "--output", "USAGE,TYPE", "--"])
        .arg(device)
        .stderr(Stdio::inherit())
        .output()
        .map_err(ProbeError::Spawn)?;
    if !output.status.success() {
        return Err(ProbeError::Failed(output.status));
    }
    Ok(describe(&String::from_utf8_lossy(&output.stdout)))
}

/// Builds the mkfs warning "It appears to contain…" from the `USAGE TYPE` lines of wipefs, preferring a file
/// system to a partition table.
fn describe(lines: &str) -> Option<String> {
    let mut found: Vec<_> =
        lines.lines().filter_map(|line| line.trim().rsplit_once(char::is_whitespace)).collect();
    found.sort_by_key(|(usage, _)| usage.trim() == PARTITION_TABLE);
    found.first().map(|(usage, kind)| {
        if usage.trim() == PARTITION_TABLE {
            format!("It appears to contain a partition table ({kind}).")
        } else {
            format!("It appears to contain an existing filesystem ({kind})")
        }
    })
}

const PARTITION_TABLE: &str = "partition-table";

#[cfg(test)]
mod tests {
    use super::describe;

    #[test]
    fn a_file_system_takes_precedence_over_a_partition_table() {
        assert_eq!(describe(""), None);
        let table = describe("partition-table gpt\npartition-table PMBR\n");
        assert_eq!(table.as_deref(), Some("It appears to contain a partition table (gpt)."));
        let both = describe("partition-table dos\nfilesystem      ext4\n");
        assert_eq!(both.as_deref(), Some("It appears to contain an existing filesystem (ext4)"));
    }
}
