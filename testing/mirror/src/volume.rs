//! A GlusterFS volume of ours: a brick on each of two servers, and a third one that is its client and the pool's third voice.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use testing_lab::TestLab;

use crate::load::LOAD;

/// Servers with bricks.
pub const BRICKS: [&str; 2] = ["brick0", "brick1"];

/// The server that has the volume mounted.
pub const CLIENT: &str = "client";

/// Where it has it.
pub const MOUNT: &str = "/mnt/v";

/// For everything that takes as long as this machine needs.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// The servers, with the volume `v` mounted.
#[derive(Debug)]
pub struct Volume {
    /// Their lab.
    pub lab: TestLab,
}

impl Volume {
    /// Builds it, on disks that forget what was not flushed. In servers of the image `Originals` it is GlusterFS's own.
    ///
    /// # Panics
    /// If something refuses.
    #[track_caller]
    pub fn mounted(test: &str, image: &str, mirror_load: &str) -> Self {
        let lab = TestLab::new(test);
        lab.nova(&["network-create", "net", "10.1.0.0/24"]);
        let file = format!("{LOAD}={mirror_load}");
        let boot = ["boot", "--image", image, "--flavor", "3", "--no-public", "--no-service-net"];
        let boot = [&boot[..], &["--nic", "net-id=net", "--file", &file]].concat();
        for server in BRICKS {
            lab.nova(&["volume-create", "--display-name", server, "--volume-type", "volatile", "1"]);
            lab.nova(&[&boot[..], &[server]].concat());
            lab.nova(&["volume-attach", server, server, "/dev/xvdb"]);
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
        Self { lab }
    }

    /// What is in the numbered files and in the log of `mirror-load files`, where a server has them: lines of `PATH:CONTENT`. A client
    /// that has not found its bricks again has nothing.
    fn contents(&self, server: &str, folder: &str) -> Result<String, String> {
        let words = "find . -path './.glusterfs*' -prune -o -type f -exec grep -H '' {} + | sort";
        let answer = self.lab.ssh(server, &format!("cd {folder} && {words}"));
        if answer.status == 0 { Ok(answer.text()) } else { Err(format!("{server}: {}", answer.stderr)) }
    }

    /// Waits until client and bricks have all that was acknowledged, and the same. Names that a brick had taken and not yet kept when
    /// it was lost are marked nowhere: then all has to be looked through.
    ///
    /// # Panics
    /// If that does not come about.
    #[track_caller]
    pub fn check(&self, acknowledged: &[String], looks_through_all: bool) {
        let until = Instant::now() + PATIENCE;
        while let Err(why) = self.compare(acknowledged) {
            assert!(Instant::now() < until, "{why}");
            if looks_through_all {
                // Refused, or done in part, until the bricks have found each other.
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
        let names = |line: &'_ str| line.rsplit_once('/').map(|(_, name)| name.to_owned());
        let found: HashSet<String> = seen.lines().filter_map(names).collect();
        let is_lost = |number: &&String| {
            ["log", number].iter().any(|name| !found.contains(&format!("{name}:{number}")))
        };
        let lost: Vec<&String> = acknowledged.iter().filter(is_lost).collect();
        if !lost.is_empty() {
            return Err(format!("{} of {} files are lost: {lost:?}", lost.len(), acknowledged.len()));
        }
        BRICKS.into_iter().try_for_each(|server| {
            match difference(&self.contents(server, "/bricks/v")?, &seen) {
                Some(lines) => Err(format!("{server} and the client differ: {lines:?}")),
                None => Ok(()),
            }
        })
    }
}

/// Lines that one has and the other has not.
fn difference(own: &str, seen: &str) -> Option<Vec<String>> {
    let (own, seen): (HashSet<&str>, HashSet<&str>) = (own.lines().collect(), seen.lines().collect());
    let lines: Vec<String> = own.symmetric_difference(&seen).map(|line| (*line).to_owned()).collect();
    (!lines.is_empty()).then_some(lines)
}

/// The last of the logs of a test that failed.
impl Drop for Volume {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for server in BRICKS.into_iter().chain([CLIENT]) {
                let words = "gluster volume heal v info; cd /var/log/glusterfs; tail -n 25 glusterd.log bricks/*.log mnt-v.log";
                let said = self.lab.ssh(server, words);
                eprintln!("--- {server}\n{}{}", said.text(), said.stderr);
            }
        }
    }
}
