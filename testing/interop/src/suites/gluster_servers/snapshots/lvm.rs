//! Snapshots on thin LVM, beside GlusterFS's. LVM needs a separate kernel, so the server runs in User Mode Linux.

use std::fmt::Write;
use std::fs::File;

use anyhow::{Context, ensure};
use regex::Regex;

use super::super::logical_volumes::UDEVD;
use crate::drbd_node::DrbdNode;
use crate::tutorial::Host;
use crate::uml::{Node, Segment};

const DISK_BYTES: u64 = 8 << 30;

const SETUP: &str = "modprobe -a dm-thin-pool dm-snapshot fuse
    for place in /var/lib/glusterd /var/log /mnt; do mkdir -p $place; mount -t tmpfs tmpfs $place; done
    mkdir -p /var/log/glusterfs /mnt/m /mnt/a /mnt/b; ln -s ubda /dev/xvdg
    vgcreate -qy pool /dev/xvdg && lvcreate -qy -L 4G -T pool/thin
    for n in a b; do lvcreate -qy -V 1G -T pool/thin -n $n && mkfs.ext4 -q /dev/pool/$n && mount /dev/pool/$n /mnt/$n; done";

/// Counts the logical volumes of snapshots.
const COUNT: &str = "lvs --noheadings -o lv_name pool | grep -c _";

/// Counts the logical volumes of snapshots that LVM would activate at boot.
const ACTIVE_AT_BOOT: &str = "lvs --noheadings -o lv_name -S lv_skip_activation=0 pool | grep -c _";

/// What differs between two runs.
const PLACEHOLDERS: [(&str, &str); 4] = [
    (r"[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", "ID"),
    (r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", "TIME"),
    (r"(PID +: +|<pid>|Percentage +: +|<data_percentage>)[.\d]+", "${1}NUMBER"),
    (r"<opErrno>\d+", "<opErrno>NUMBER"),
];

struct Server {
    node: Node,
    /// What precedes the name of a program: nothing for GlusterFS's.
    prefix: String,
}

impl Server {
    /// Runs a script in which `g` is the CLI.
    fn run(&mut self, script: &str) -> anyhow::Result<String> {
        let host = Host::First.address();
        self.node.run(&format!("h={host}; g() {{ {} gluster --mode=script \"$@\"; }}; {script}", self.prefix))
    }

    /// Replaces `glusterd`. After a `reboot`, nothing runs and no snapshot is mounted.
    fn start(&mut self, is_lockstep: bool, reboot: bool) -> anyhow::Result<()> {
        self.run("p=$(cat /run/glusterd.pid) && kill $p && while [ -e /proc/$p ]; do sleep 0.1; done; true")?;
        if reboot {
            self.run("pkill -9 -f 'gluster(fs|s)[dh]'; pkill -9 gluster; sleep 1; umount -q /run/gluster/snaps/*/*; rm -rf /run/gluster/*")?;
        }
        self.prefix = if is_lockstep { fixtures::program().display().to_string() } else { String::new() };
        self.run(&format!(
            "{} glusterd -p /run/glusterd.pid && until g pool list; do sleep 1; done",
            self.prefix
        ))
        .map(drop)
    }

    /// Runs a script in the root of a mount by GlusterFS's client.
    fn mounted(&mut self, volume: &str, script: &str) -> anyhow::Result<String> {
        let mount =
            format!("for n in $(seq 15); do mount -t glusterfs $h:/{volume} /mnt/m && break; sleep 2; done");
        self.run(&format!("{mount}; mountpoint -q /mnt/m && (cd /mnt/m && {script}) && umount /mnt/m"))
    }

    fn expect(&mut self, volume: &str, text: &str) -> anyhow::Result<()> {
        let found = self.mounted(volume, "cat file")?;
        ensure!(found.trim() == text, "{volume} has {found:?} instead of {text:?}");
        Ok(())
    }

    fn create_volume(&mut self, directory: &str) -> anyhow::Result<String> {
        self.run(&format!("g volume create v replica 2 $h:/mnt/a/{directory} $h:/mnt/b/{directory} force && g volume start v && sleep 3"))
    }

    /// Runs the commands on a new volume in an empty store.
    fn transcript(&mut self, is_lockstep: bool) -> anyhow::Result<Vec<String>> {
        self.start(is_lockstep, true)?;
        self.create_volume("brick")?;
        let mut outputs = Vec::new();
        for line in include_str!("commands.txt").lines() {
            let mut output = self.run(&format!("g {line} 2>/run/errors; echo status $?; cat /run/errors"))?;
            for (pattern, replacement) in PLACEHOLDERS {
                output = Regex::new(pattern)?.replace_all(&output, replacement).into_owned();
            }
            outputs.push(format!("$ gluster {line}\n{output}"));
        }
        self.run("g volume stop v; sleep 2; rm -r /mnt/?/brick /var/lib/glusterd/*")?;
        Ok(outputs)
    }

    /// Checks that no copy can be taken for a brick, and that those which are not in `older` differ from all others.
    fn check_set_apart(&mut self, older: &str) -> anyhow::Result<()> {
        self.run(&format!("[ $({ACTIVE_AT_BOOT}) = 0 ]"))?;
        let all = self.run("lvs --noheadings -o lv_path pool | grep _")?;
        let new: Vec<&str> = all.split_whitespace().filter(|device| !older.contains(device)).collect();
        ensure!(new.len() == 4, "the new copies are {new:?}");
        let new = new.join(" ");
        self.run(&format!(
            "[ $(blkid -p -o value -s UUID /dev/pool/a /dev/pool/b {new} | sort -u | wc -l) = 6 ]"
        ))?;
        self.run(&format!(
            "id() {{ getfattr --absolute-names -e hex -n trusted.glusterfs.volume-id $1/data | grep 0x; }}
             (set -e; for copy in {new}; do mount -o ro $copy /mnt/m; own=$(id /mnt/m); umount /mnt/m; [ $own != $(id /mnt/a) ]; done)"
        ))
        .map(drop)
    }

    fn there_and_back(&mut self) -> anyhow::Result<()> {
        let take = |server: &mut Self, name: &str| {
            server.mounted("v", &format!("echo {name} >file; sync file"))?;
            server.run(&format!("g snapshot create {name} v no-timestamp description 'about {name}'"))
        };
        self.start(false, true)?;
        self.create_volume("data")?;
        ["one", "two", "three"].iter().try_for_each(|name| take(self, name).map(drop))?;
        let before = self.run("g snapshot activate one >/dev/null; g snapshot info")?;
        self.start(true, false)?;
        let after = self.run("g adopt >/dev/null && g snapshot info")?;
        ensure!(after == before, "GlusterFS:\n{before}Lockstep:\n{after}");
        self.expect("snaps/one/v", "one")?;
        self.run("for n in a b; do g adopt $h:/mnt/$n/data force; done; g snapshot delete three && g snapshot activate two")?;
        self.run(&format!("until [ $({COUNT}) = 4 ]; do sleep 1; done"))?;
        let older = self.run("lvs --noheadings -o lv_path pool | grep _")?;
        ["four", "five"].iter().try_for_each(|name| take(self, name).map(drop))?;
        self.check_set_apart(&older)?;
        self.run("g snapshot clone c two && g volume start c && g volume stop v && g snapshot restore one && g volume start v")?;
        self.run("g volume stop v && g snapshot restore before-restore-v-1 && g volume start v")?;
        self.expect("v", "five")?;
        self.run("g volume stop v && g snapshot restore before-restore-v-2 && g volume start v")?;
        self.run("g snapshot delete before-restore-v-3 && sleep 2 && ls /mnt/a/data/file /mnt/b/data/file")?;
        self.start(true, true)?;
        [("v", "one"), ("c", "two"), ("snaps/two/v", "two")]
            .iter()
            .try_for_each(|(volume, text)| self.expect(volume, text))?;
        let before =
            self.run("g snapshot activate four >/dev/null && g hand-back >/dev/null && g snapshot info")?;
        self.start(false, true)?;
        let after = self.run("g snapshot info")?;
        ensure!(after == before, "Lockstep:\n{before}GlusterFS:\n{after}");
        [("v", "one"), ("c", "two"), ("snaps/four/v", "four")]
            .iter()
            .try_for_each(|(volume, text)| self.expect(volume, text))?;
        self.run("g volume stop v && g snapshot restore five && g volume start v")?;
        self.run(&format!("before=$({COUNT}); g snapshot delete all && [ $({COUNT}) = $((before - 4)) ]"))?;
        self.expect("v", "five")
    }

    /// Deletes a snapshot that has become the volume, with a configuration from before that.
    fn delete_restored_snapshot(&mut self) -> anyhow::Result<()> {
        self.start(true, true)?;
        self.create_volume("data")?;
        self.run("g snapshot create one v no-timestamp && g snapshot create two v no-timestamp")?;
        self.run("g volume stop v && g snapshot restore one && g volume start v && g volume stop v")?;
        // The bricks are not mounted when they leave the volume, and must still be removed with their snapshot.
        self.start(true, true)?;
        self.run("cp -a /var/lib/glusterd /mnt/old && g snapshot restore two && g volume start v")?;
        self.run(&format!(
            "g snapshot delete before-restore-v-2 && until [ $({COUNT}) = 2 ]; do sleep 1; done"
        ))?;
        self.mounted("v", "echo latest >file; sync file")?;
        self.run("g volume stop v && kill -STOP $(cat /run/glusterd.pid)")?;
        self.run("rm -r /var/lib/glusterd/* && cp -a /mnt/old/* /var/lib/glusterd && kill -9 $(cat /run/glusterd.pid)")?;
        self.start(true, true)?;
        self.run("g snapshot delete two")?;
        self.run("timeout 60 sh -c 'until [ $(grep -c \"is kept, because\" /var/log/glusterfs/glusterd.log) = 2 ]; do sleep 1; done'")?;
        self.run("[ $(cat /run/gluster/snaps/*/*/data/file | grep -cx latest) = 2 ]").map(drop)
    }
}

fn with_server(
    segment: &Segment,
    test: impl FnOnce(&mut Server) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let disk = directory.path().join("disk");
    File::create(&disk)?.set_len(DISK_BYTES)?;
    let mut node = Node::boot(segment, Host::First, &directory.path().join("node"), &disk)?;
    node.run(&format!("modprobe dm-mod; {UDEVD} --daemon; {SETUP}"))?;
    let mut server = Server { node, prefix: String::new() };
    test(&mut server).with_context(|| {
        server.run("grep -h ' E \\|ERROR' /var/log/glusterfs/glusterd.log | tail").unwrap_or_default()
    })
}

pub fn compare_commands(segment: &Segment) -> anyhow::Result<()> {
    with_server(segment, |server| {
        let mut differences = String::new();
        for (original, ours) in server.transcript(false)?.iter().zip(server.transcript(true)?) {
            if *original != ours {
                let _ = writeln!(differences, "GlusterFS: {original}Lockstep: {ours}");
            }
        }
        ensure!(differences.is_empty(), "{differences}");
        Ok(())
    })
}

pub fn there_and_back(segment: &Segment) -> anyhow::Result<()> {
    with_server(segment, Server::there_and_back)
}

pub fn delete_restored_snapshot(segment: &Segment) -> anyhow::Result<()> {
    with_server(segment, Server::delete_restored_snapshot)
}
