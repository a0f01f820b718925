//! A disk that several lab servers use at once.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use crate::TestLab;

/// An empty loop device of 1 MiB.
pub struct SharedDisk(String);

impl SharedDisk {
    /// Makes a new disk appear in `servers` as `path`, until they reboot.
    #[track_caller]
    pub fn attach(lab: &TestLab, servers: &[&str], path: &str) -> Self {
        let script = r#"f=$(mktemp) && truncate -s 1M "$f" && losetup --find --show "$f" && rm "$f""#;
        let output = Command::new("sh").args(["-c", script]).output().expect("sh runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let disk = Self(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        servers.iter().for_each(|server| disk.add_to(lab, server, path));
        disk
    }

    #[track_caller]
    pub fn add_to(&self, lab: &TestLab, server: &str, path: &str) {
        lab.inside(server, &format!("mknod {path} b 7 {}", self.0.trim_start_matches("/dev/loop")));
    }

    /// Blocks all writes to the file system on the disk, until the result is dropped.
    #[track_caller]
    pub fn freeze(&self) -> Frozen {
        let script = r#"mount "$0" /mnt && fsfreeze --freeze /mnt && { echo frozen; read -r _; fsfreeze --unfreeze /mnt; }"#;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &format!("trap '' PIPE; {script}"), &self.0]);
        // A test that times out is killed with its process group.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut frozen = Frozen(command.spawn().expect("unshare runs"));
        let answer = BufReader::new(frozen.0.stdout.take().expect("it is piped")).lines().next();
        assert!(answer.is_some_and(|line| line.is_ok()), "cannot freeze {}", self.0);
        frozen
    }
}

/// A process that thaws a file system when its standard input closes, and so also if the test is killed.
pub struct Frozen(Child);

impl Drop for Frozen {
    fn drop(&mut self) {
        // This closes the standard input first.
        let _ = self.0.wait();
    }
}

impl Drop for SharedDisk {
    fn drop(&mut self) {
        let _ = Command::new("losetup").args(["--detach", &self.0]).status();
    }
}
