//! The files and command outputs that go into a bundle, and how they are collected.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::child::Runner;
use crate::{ITEM_BYTES_MAX, Item, redact};

/// The limit on the bytes that a support archive collects from all files under one path prefix of [`FILES`].
const DIRECTORY_BYTES_MAX: usize = 32 << 20;

/// The most key files that a support bundle reads, out of those that the collected configuration files refer
/// to.
const KEY_FILES_MAX: usize = 32;

/// The path prefixes of the files that go into a support archive, relative to the root directory.
const FILES: &[&str] = &[
    "etc/cluster",
    "etc/corosync",
    "etc/crm.conf",
    "etc/drbd",
    "etc/fstab",
    "etc/glusterfs",
    "etc/hosts",
    "etc/lockstep",
    "etc/os-release",
    "etc/pacemaker",
    "var/lib/glusterd",
    "var/lib/pacemaker/cib",
    "var/log/cluster",
    "var/log/corosync",
    "var/log/glusterfs",
    "var/log/lockstep",
    "var/log/pacemaker",
];

/// The commands whose output goes into a support archive, each with the file name for that output. None of
/// them changes anything.
const COMMANDS: &[(&str, &str)] = &[
    ("version.txt", "lockstep --version; uname -a; uptime"),
    (
        "packages.txt",
        "if [ -e /etc/debian_version ]; then dpkg-query -W; else rpm -qa; fi \
         | grep -E '^(lockstep|drbd|gluster|gfs2|corosync|pacemaker|dlm|fuse|systemd)'",
    ),
    ("status.txt", "lockstep status"),
    ("status.json", "lockstep status --json"),
    ("lint.txt", "lockstep lint"),
    ("events.jsonl", "lockstep events --json --no-follow"),
    ("metrics.txt", "lockstep metrics"),
    ("proc-drbd.txt", "cat /proc/drbd 2>/dev/null || lockstep proc drbd"),
    ("drbdadm-dump.txt", "tool drbdadm dump all"),
    ("drbdsetup-show.txt", "tool drbdsetup show all"),
    ("corosync-quorumtool.txt", "tool corosync-quorumtool -s"),
    ("corosync-cfgtool.txt", "tool corosync-cfgtool -s"),
    ("crm_mon.txt", "tool crm_mon -1"),
    ("cib.xml", "tool cibadmin -Q"),
    ("dlm_tool.txt", "tool dlm_tool ls"),
    ("gluster-peer-status.txt", "tool gluster peer status"),
    ("gluster-volume-info.txt", "tool gluster volume info"),
    ("gluster-volume-status.txt", "tool gluster volume status"),
    (
        "gluster-heal.txt",
        "all=$(tool gluster volume list) && for v in $all; do tool gluster volume heal $v info summary; done",
    ),
    ("journal-units.txt", "journal -u 'lockstep*' -u drbd -u corosync -u pacemaker -u glusterd"),
    ("journal-mounts.txt", "journal -t mount.gfs2 -t mount.glusterfs"),
    ("dmesg.txt", "dmesg | tail -n 5000"),
    (
        "units.txt",
        "systemctl list-units --all 'lockstep*' 'drbd*' 'corosync*' 'pacemaker*' 'gluster*' '*.mount'",
    ),
    ("mounts.txt", "cat /proc/self/mountinfo"),
    ("df.txt", "df -hT"),
    ("partitions.txt", "cat /proc/partitions"),
    ("memory.txt", "cat /proc/meminfo"),
    // Without arguments, where other programs may have secrets.
    ("processes.txt", "ps -eo pid,ppid,user,stat,etime,time,rss,wchan:24,comm"),
    ("network.txt", "ip -s address; ip route; ss -tuan"),
    ("firewall.txt", "iptables-save"),
    ("nftables.txt", "if command -v nft >/dev/null; then nft list ruleset; fi"),
    ("selinux.txt", "if command -v sestatus >/dev/null; then sestatus; fi"),
];

/// Shell functions that the support archive's [`COMMANDS`] use; `$0` is this program. The function `tool`
/// prefers the installed command, which is the upstream one on a server that Lockstep has not yet taken over.
const SHELL_FUNCTIONS: &str = r#"PATH=$PATH:/usr/sbin:/sbin
lockstep() { "$0" "$@"; }
tool() { if command -v "$1" >/dev/null; then "$@"; else lockstep "$@"; fi; }
journal() { journalctl -o short-iso-precise -n 5000 "$@"; }
"#;

struct Collector<'a> {
    runner: &'a Runner,
    program: PathBuf,
    root: &'a Path,
}

/// Collects all files and command outputs for a support archive, unredacted. If `root` is given, it reads
/// that directory's files and runs no commands.
pub fn collect(runner: &Runner, root: Option<&Path>) -> io::Result<Vec<Item>> {
    let collector =
        Collector { runner, program: std::env::current_exe()?, root: root.unwrap_or(Path::new("/")) };
    let mut items = concurrently(FILES, |prefix| collector.files(prefix));
    let configurations = items.iter().filter(|item| !item.source.starts_with("/var/log/"));
    let key_files: BTreeSet<_> =
        configurations.flat_map(|item| &item.text).flat_map(|text| redact::key_files(text)).collect();
    items.retain(|item| !key_files.contains(&item.source));
    items.extend(concurrently(key_files.iter().take(KEY_FILES_MAX), |path| collector.key_file(path)));
    if root.is_none() {
        items.extend(concurrently(COMMANDS, |(name, line)| vec![collector.command(name, line)]));
    }
    Ok(items)
}

/// Runs `work` on all inputs in parallel, so that timeouts do not add up.
fn concurrently<T: Send>(
    inputs: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Vec<Item> + Sync,
) -> Vec<Item> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = inputs.into_iter().map(|input| scope.spawn(|| work(input))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("collecting does not panic")).collect()
    })
}

impl Collector<'_> {
    fn files(&self, prefix: &str) -> Vec<Item> {
        let mut command = Command::new(&self.program);
        command.args(["bundle", "--read", prefix, "--root"]).arg(self.root);
        let (output, status) = self.runner.run(command, DIRECTORY_BYTES_MAX);
        let mut items: Vec<Item> =
            output.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        if let note @ Some(_) = note(&status) {
            items.push(Item { source: format!("/{prefix}"), note, failed: true, ..Item::default() });
        }
        items
    }

    /// Reads a key file so that its secrets can be removed from the rest of the support archive. Its own
    /// contents are left out.
    fn key_file(&self, path: &str) -> Vec<Item> {
        let mut items = self.files(path.trim_start_matches('/'));
        items.retain(|item| item.source == path);
        for item in &mut items {
            if let Some(text) = item.text.take() {
                item.key = text.into();
                item.note = Some("left out: credentials".into());
            }
        }
        items
    }

    fn command(&self, name: &str, line: &str) -> Item {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(format!("{SHELL_FUNCTIONS}{line}")).arg(&self.program).current_dir("/");
        let (output, status) = self.runner.run(command, ITEM_BYTES_MAX);
        Item {
            name: format!("commands/{name}"),
            source: line.to_owned(),
            text: Some(output),
            key: Vec::new(),
            note: note(&status),
            // An exit status is no reason to warn: most servers run only some of the products.
            failed: status.is_err(),
        }
    }
}

fn note(status: &io::Result<std::process::ExitStatus>) -> Option<String> {
    match status {
        Ok(status) => (!status.success()).then(|| status.to_string()),
        Err(error) => Some(error.to_string()),
    }
}
