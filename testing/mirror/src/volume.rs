//! Test fixture: a replicated GlusterFS volume with bricks on two servers. A third server is its client and
//! the pool's third voter.

use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

use fixtures::TestLab;
use fixtures::writer::{self, PROGRAM};

/// The names of the two lab servers that hold the GlusterFS test volume's bricks.
pub const BRICKS: [&str; 2] = ["brick0", "brick1"];

/// The name of the lab server that has the GlusterFS test volume mounted.
pub const CLIENT: &str = "client";

/// The path at which the lab's client server mounts the GlusterFS test volume.
pub const MOUNT: &str = "/mnt/v";

/// A generous timeout for the steps of a GlusterFS lab test whose duration depends on the machine.
pub const TIMEOUT: Duration = Duration::from_secs(90);

/// A test fixture: lab servers that run the replicated GlusterFS volume `v`, and a client that has it
/// mounted.
#[derive(Debug)]
pub struct Volume {
    pub lab: TestLab,
}

impl Volume {
    /// Boots lab servers, then creates and mounts a replicated GlusterFS volume on disks that lose unflushed
    /// writes in a power cut. With the image `Originals`, the servers run upstream GlusterFS.
    ///
    /// # Panics
    /// If a command fails.
    #[track_caller]
    pub fn mounted(test: &str, image: &str) -> Self {
        let lab = TestLab::with_network(test);
        let boot = ["boot", "--image", image, "--flavor", "3", "--no-public", "--no-service-net"];
        let boot = [&boot[..], &["--nic", "net-id=net"]].concat();
        for server in BRICKS {
            lab.nova(&[&boot[..], &[server]].concat());
            lab.add_disk_of_type("volatile", server, server, "/dev/xvdb");
            let words = "mkfs.ext4 -q /dev/xvdb && mkdir /bricks && echo '/dev/xvdb /bricks ext4 noatime 0 0' >> /etc/fstab && \
                         mount /bricks && chkconfig glusterd on && service glusterd start";
            lab.inside(server, words);
        }
        lab.nova(&[&boot[..], &["--init", "tiny", CLIENT]].concat());
        let words = format!(
            "glusterd && gluster peer probe 10.1.0.2 && gluster peer probe 10.1.0.3 && \
             gluster --mode=script volume create v replica 2 10.1.0.2:/bricks/v 10.1.0.3:/bricks/v && \
             gluster volume set v network.ping-timeout 3 && gluster volume start v && \
             mkdir -p {MOUNT} && glusterfs -s 10.1.0.2 --volfile-id v {MOUNT}"
        );
        lab.inside(CLIENT, &words);
        writer::install(lab.server(CLIENT));
        Self { lab }
    }

    /// Lists the files under a directory, as lines of `PATH:CONTENT`. Fails on
    /// a client that has not reconnected to its bricks.
    fn contents(&self, server: &str, directory: &str) -> Result<String, String> {
        let words = "find . -path './.glusterfs*' -prune -o -type f -exec grep -H '' {} + | sort";
        let answer = self.lab.ssh(server, &format!("cd {directory} && {words}"));
        if answer.status == 0 { Ok(answer.text()) } else { Err(format!("{server}: {}", answer.stderr)) }
    }

    /// Waits until the GlusterFS client and both bricks have identical contents, including every record that
    /// the writers have reported in the lines `acknowledged`.
    ///
    /// With `full_heal`, it also requests a full heal. That is needed after a brick has lost entries that it
    /// had acknowledged but not made durable, because those are not marked for healing.
    ///
    /// # Panics
    /// On timeout.
    #[track_caller]
    pub fn check(&self, acknowledged: &[String], full_heal: bool) {
        let until = Instant::now() + TIMEOUT;
        while let Err(why) = self.compare(acknowledged) {
            assert!(Instant::now() < until, "{why}");
            if full_heal {
                // The heal is refused or incomplete until the bricks have reconnected.
                self.lab.ssh(CLIENT, "gluster volume heal v full");
            }
            std::thread::sleep(Duration::from_secs(1));
        }
        for server in BRICKS {
            let words = "cd /bricks/v && find . -path './.glusterfs*' -prune -o -type f -links 1 -print";
            assert_eq!(self.lab.inside(server, words), "", "{server} has files without handles");
        }
    }

    fn compare(&self, acknowledged: &[String]) -> Result<(), String> {
        let info = self.lab.inside(CLIENT, "gluster volume heal v info");
        if info.matches("\nNumber of entries: 0\n").count() != BRICKS.len() {
            return Err(info);
        }
        let seen = self.contents(CLIENT, MOUNT)?;
        let logs: BTreeSet<&str> = acknowledged.iter().filter_map(|line| line.split(' ').nth(1)).collect();
        for log in logs {
            let synced = last_synced(acknowledged, log);
            let count = self.lab.ssh(CLIENT, &format!("{PROGRAM} count {log} --files --last {synced}"));
            if count.text().trim() != synced.to_string() {
                return Err(format!(
                    "of {synced} records in {log}, {} are whole: {}",
                    count.text(),
                    count.stderr
                ));
            }
        }
        BRICKS.into_iter().try_for_each(|server| {
            match difference(&self.contents(server, "/bricks/v")?, &seen) {
                Some(lines) => Err(format!("{server} and the client differ: {lines:?}")),
                None => Ok(()),
            }
        })
    }
}

/// The last record of `log` that was synced. A writer's error after the loss of all bricks is no fault, so this reads
/// only the syncs.
fn last_synced(lines: &[String], log: &str) -> u64 {
    let prefix = format!("synced {log} ");
    lines.iter().filter_map(|line| line.strip_prefix(&prefix)?.parse().ok()).max().unwrap_or_default()
}

/// The lines that occur in only one of the two texts, if any.
fn difference(own: &str, seen: &str) -> Option<Vec<String>> {
    let own: HashSet<&str> = own.lines().collect();
    let seen: HashSet<&str> = seen.lines().collect();
    let lines: Vec<String> = own.symmetric_difference(&seen).map(|line| (*line).to_owned()).collect();
    (!lines.is_empty()).then_some(lines)
}

/// Prints the end of each server's logs if the test has failed.
impl Drop for Volume {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for server in BRICKS.into_iter().chain([CLIENT]) {
                let words = "gluster volume heal v info; cd /var/log/glusterfs; tail -n 25 glusterd.log bricks/*.log mnt-v.log";
                let output = self.lab.ssh(server, words);
                eprintln!("--- {server}\n{}{}", output.text(), output.stderr);
            }
        }
    }
}
