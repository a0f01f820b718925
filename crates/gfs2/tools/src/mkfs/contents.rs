//! What is on a device that is about to lose it.

use std::path::Path;
use std::process::{Command, Stdio};

/// Whom to ask: util-linux knows every file system, and the ways disks are put together and divided.
const PROGRAM: &str = "wipefs";

/// Says what the device appears to contain; none: nothing that is known.
///
/// # Errors
/// Nobody can tell.
pub fn look(device: &Path) -> Result<Option<String>, String> {
    let output = Command::new(PROGRAM)
        .args(["--no-act", "--noheadings", "--output", "USAGE,TYPE", "--"])
        .arg(device)
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("{PROGRAM}: {}", crate::reason(&error)))?;
    if !output.status.success() {
        return Err(format!("{PROGRAM}: {}", output.status));
    }
    Ok(describe(&String::from_utf8_lossy(&output.stdout)))
}

/// From lines of a usage and a type. A file system counts more than a partition table.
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
    fn a_file_system_counts_more_than_a_partition_table() {
        assert_eq!(describe(""), None);
        let table = describe("partition-table gpt\npartition-table PMBR\n");
        assert_eq!(table.as_deref(), Some("It appears to contain a partition table (gpt)."));
        let both = describe("partition-table dos\nfilesystem      ext4\n");
        assert_eq!(both.as_deref(), Some("It appears to contain an existing filesystem (ext4)"));
    }
}
