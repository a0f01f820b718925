//! Reads the numbers in fsck.gfs2's complaints, so that a known fault excuses no more than it explains.

use std::collections::BTreeSet;

use anyhow::ensure;
use regex::Regex;

/// By how much the true numbers of blocks exceed the `statfs` file's.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct StatfsError {
    pub total: i64,
    pub free: i64,
    pub dinodes: i64,
}

impl StatfsError {
    pub fn of(report: &str) -> Self {
        let error = |name: &str| match numbers(report, &format!(r"(?m)^{name}: +(-?\d+)"))[..] {
            [stored, calculated] => calculated - stored,
            _ => 0,
        };
        Self { total: error("blocks"), free: error("free"), dinodes: error("dinodes") }
    }
}

/// Fails unless the unwritten inodes that `report` names, at one block each, explain all its wrong bitmaps and counts.
pub fn check_only_unwritten(report: &str, is_statfs_excused: bool) -> anyhow::Result<()> {
    let unwritten: BTreeSet<i64> =
        numbers(report, r"Found invalid inode at block (\d+)").into_iter().collect();
    let blocks = numbers(report, r"[Bb]lock (\d+) \(");
    let leaked: BTreeSet<i64> = blocks.into_iter().filter(|block| !unwritten.contains(block)).collect();
    ensure!(leaked.is_empty(), "the blocks {leaked:?} are leaked, and are not unwritten inodes");
    let count = i64::try_from(unwritten.len())?;
    for (name, expected) in [("free", count), ("Inode", -count)] {
        let pairs = numbers(report, &format!(r"{name} count inconsistent: is (\d+) should be (\d+)"));
        let error: i64 = pairs.chunks(2).map(|pair| pair[1] - pair[0]).sum();
        ensure!(
            error == expected,
            "the resource groups' {name} counts are off by {error}, not by {expected}"
        );
    }
    let error = StatfsError::of(report);
    let expected = StatfsError { total: 0, free: count, dinodes: -count };
    ensure!(is_statfs_excused || error == expected, "the statfs file has {error:?}, not {expected:?}");
    Ok(())
}

/// The addresses of the inodes that have a link count but no name.
pub fn nameless_inodes(report: &str) -> Vec<u64> {
    numbers(report, r"Found unlinked inode at (\d+)").into_iter().map(i64::unsigned_abs).collect()
}

/// The groups of all matches of `pattern`.
fn numbers(report: &str, pattern: &str) -> Vec<i64> {
    let pattern = Regex::new(pattern).expect("the pattern is valid");
    let groups =
        pattern.captures_iter(report).flat_map(|found| found.iter().skip(1).flatten().collect::<Vec<_>>());
    groups.map(|group| group.as_str().parse().unwrap_or(i64::MAX)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From fsck.gfs2 3.5.0, after a kernel node had lost power.
    const ONE_UNWRITTEN: &str = "\
Found invalid inode at block 22009 (0x55f9)
Block 22009 (0x55f9) was 'inode', should be free.
The bitmap inconsistency was ignored.
Block 22009 (0x55f9) bitmap says 3 (inode) but FSCK saw 0 (free)
Bitmap at block 22009 (0x55f9) left inconsistent
RG #21026 (0x5222) free count inconsistent: is 6821 should be 6822
RG #21026 (0x5222) Inode count inconsistent: is 77 should be 76
Resource group counts left inconsistent
The statfs file is wrong:
Current statfs values:
blocks:  65496 (0xffd8)
free:    57744 (0xe190)
dinodes: 184 (0xb8)
Calculated statfs values:
blocks:  65496 (0xffd8)
free:    57745 (0xe191)
dinodes: 183 (0xb7)
The statfs file was not fixed.
";

    #[test]
    fn an_unwritten_inode_excuses_one_block_and_no_more() {
        check_only_unwritten(ONE_UNWRITTEN, false).unwrap();
        let leak =
            format!("{ONE_UNWRITTEN}Block 22010 (0x55fa) bitmap says 1 (data) but FSCK saw 0 (free)\n");
        for (report, is_statfs_excused, why) in [
            (leak, true, "{22010} are leaked"),
            (ONE_UNWRITTEN.replace("is 6821", "is 6820"), true, "free counts are off by 2"),
            (ONE_UNWRITTEN.replace("is 77", "is 78"), true, "Inode counts are off by -2"),
            (ONE_UNWRITTEN.replace("57744", "57743"), false, "free: 2"),
        ] {
            let error = check_only_unwritten(&report, is_statfs_excused).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        check_only_unwritten(&ONE_UNWRITTEN.replace("57744", "57743"), true).unwrap();
    }

    #[test]
    fn a_nameless_inode_excuses_no_block() {
        let report = "Found unlinked inode at 8610 (0x21a2)\nUnlinked inode left unlinked\n";
        assert_eq!(nameless_inodes(report), [8610]);
        check_only_unwritten(report, false).unwrap();
        let leak = format!("{report}Block 9000 (0x2328) bitmap says 2 (unlinked) but FSCK saw 0 (free)\n");
        check_only_unwritten(&leak, false).unwrap_err();
    }
}
