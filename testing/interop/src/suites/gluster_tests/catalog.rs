//! Finds GlusterFS's test scripts in its source tree, and decides from their text which ones can run.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use anyhow::Context;
use regex::RegexSet;

/// The reasons to leave a script out, each with a pattern for the script's commands. The first match counts.
const EXCLUSIONS: [(&str, &str); 4] = [
    ("GlusterFS's changelogs", r"glusterfind|(indexing|changelog(\.changelog)?) +(on|enable)"),
    (
        "the NFS server",
        r"mount_nfs|showmount|print-(exports|netgroups)|nfs\.rpc-auth|nfs\.disable +(off|false|no|0)",
    ),
    ("a C compiler", r"build_tester|\$\{?CC\b|\bgcc\b"),
    ("Python", r"\$PYTHON|\.py\b"),
];

static PATTERNS: LazyLock<RegexSet> =
    LazyLock::new(|| RegexSet::new(EXCLUSIONS.map(|(_, pattern)| pattern)).expect("valid patterns"));

/// One of GlusterFS's test scripts.
pub struct Script {
    /// The path below tests/.
    pub name: String,
    /// The unsupported feature or the tool that the script needs, if it cannot run.
    pub exclusion: Option<&'static str>,
    /// GlusterFS could run it only on a kernel with thin LVM. Lockstep gets reflinks instead.
    pub needs_lvm: bool,
}

/// Returns all scripts of the source tree `source`, sorted by name.
pub fn scripts(source: &Path) -> anyhow::Result<Vec<Script>> {
    let top = source.join("tests");
    let mut scripts: Vec<Script> = Vec::new();
    let mut directories = vec![top.clone()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).with_context(|| directory.display().to_string())? {
            let path = entry?.path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "t") {
                let text = fs::read(&path).with_context(|| path.display().to_string())?;
                let name = path.strip_prefix(&top)?.display().to_string();
                let text = String::from_utf8_lossy(&text);
                scripts.push(Script {
                    name,
                    exclusion: exclusion(&text),
                    needs_lvm: text.contains("setup_lvm") && text.contains("snap"),
                });
            }
        }
    }
    scripts.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(scripts)
}

fn exclusion(text: &str) -> Option<&'static str> {
    // Unlike the other programs in C, the one that compares two trees needs none of GlusterFS's headers.
    let is_geo = text.contains("/geo-rep.rc");
    let is_command =
        |line: &&str| !(line.trim_start().starts_with('#') || is_geo && line.contains("arequal-checksum.c"));
    let commands = text.lines().filter(is_command);
    let first = commands.filter_map(|line| PATTERNS.matches(line).iter().next()).min()?;
    Some(EXCLUSIONS[first].0)
}

#[cfg(test)]
mod tests {
    use super::exclusion;

    #[test]
    fn only_commands_exclude_a_script() {
        assert_eq!(exclusion("# like geo-rep\n. ../nfs.rc\nTEST $CLI volume set $V0 nfs.disable on\n"), None);
        assert_eq!(exclusion("build_tester a.c\nmount_nfs a b\n"), Some("the NFS server"));
        assert_eq!(exclusion("TEST $CC -o a a.c\n"), Some("a C compiler"));
    }
}
