//! A disk that several lab servers use at once.

use std::process::Command;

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
}

impl Drop for SharedDisk {
    fn drop(&mut self) {
        let _ = Command::new("losetup").args(["--detach", &self.0]).status();
    }
}
