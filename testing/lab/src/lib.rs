//! Test support: [`TestLab`] creates a lab for one test, runs commands in its servers, and removes it
//! afterwards.
//!
//! The helpers panic, with the command's output, when a command does not behave as expected. The tests that
//! use them are in `tests/`.

#![forbid(unsafe_code)]

pub mod cluster;
mod leftovers;
mod shared_disk;
pub mod tutorial;

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

pub use shared_disk::{Frozen, SharedDisk};

/// The exit status and output of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit status, or -1 if a signal killed the command.
    pub status: i32,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

impl CommandOutput {
    /// Returns stdout as text, replacing invalid UTF-8.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }
}

/// Returns the path of the executable under test: `$LOCKSTEP`, or the one built with this test. Panics if it
/// was not built.
pub fn program() -> PathBuf {
    if let Some(program) = std::env::var_os("LOCKSTEP") {
        return program.into();
    }
    let test = std::env::current_exe().expect("a test has a path");
    // Cargo does not promise how deep below the profile's directory it puts a test.
    let mut places = test.ancestors().map(|directory| directory.join("lockstep"));
    places
        .find(|place| place.is_file())
        .expect("lockstep is missing: cargo build -p lockstep, in this profile")
}

/// Whether this machine can run labs. If not, prints why `test` is skipped.
pub fn can_run(test: &str) -> bool {
    let missing = ["/dev/fuse", "/dev/loop-control"].iter().find(|path| !Path::new(path).exists());
    let reason = match missing {
        _ if !rustix::process::geteuid().is_root() => "not root".to_owned(),
        Some(path) => format!("no {path}"),
        None => return true,
    };
    eprintln!("skip {test}: {reason}");
    false
}

/// Before Linux 7.3, FUSE asks for a directory's attributes after each change of its names.
pub fn has_parent_getattr() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("Linux has a release");
    release.split(|letter: char| !letter.is_ascii_digit()).map(|part| part.parse().unwrap_or(0)).lt([7, 3])
}

/// Makes a script end at its first failed command, so that a fault that was not injected is noticed. The shell exempts
/// a command that begins with `!` or precedes `&&`, unless that ends the script.
fn stopping_at_failure(script: &str) -> String {
    format!("set -e; {script}")
}

/// A lab with a unique name. Dropping it removes the lab and asserts that nothing is left behind.
#[derive(Debug)]
pub struct TestLab {
    name: String,
}

impl TestLab {
    /// Creates a handle for an empty lab, named after this process and `test`.
    pub fn new(test: &str) -> Self {
        Self { name: format!("t{}-{test}", std::process::id()) }
    }

    /// Creates a lab with the servers `a` (10.1.0.2) and `b` (10.1.0.3) on the network `net`.
    #[track_caller]
    pub fn pair(test: &str) -> Self {
        let lab = Self::new(test);
        lab.nova(&["network-create", "net", "10.1.0.0/24"]);
        lab.boot("a", &["net"]);
        lab.boot("b", &["net"]);
        lab
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Builds the command `lockstep PERSONALITY --lab NAME WORDS…`.
    pub fn command(&self, personality: &str, words: &[&str]) -> Command {
        let mut command = Command::new(program());
        command.arg(personality).args(["--lab", &self.name]).args(words).stdin(Stdio::null());
        command
    }

    fn run(&self, personality: &str, words: &[&str]) -> CommandOutput {
        let Output { status, stdout, stderr } =
            self.command(personality, words).output().expect("the program starts");
        let stderr = String::from_utf8_lossy(&stderr).into_owned();
        CommandOutput { status: status.code().unwrap_or(-1), stdout, stderr }
    }

    /// Runs `nova`, asserts success, and returns stdout.
    #[track_caller]
    pub fn nova(&self, words: &[&str]) -> String {
        let result = self.run("nova", words);
        assert_eq!(result.status, 0, "nova {}: {}", words.join(" "), result.stderr);
        result.text()
    }

    /// Runs `nova` and asserts exit status 1, an empty stdout, and that stderr contains `message`.
    #[track_caller]
    pub fn nova_refuses(&self, words: &[&str], message: &str) {
        self.refuses("nova", words, message);
    }

    /// Runs `lockstep lab` and asserts exit status 1, an empty stdout, and that stderr contains `message`.
    #[track_caller]
    pub fn lab_refuses(&self, words: &[&str], message: &str) {
        self.refuses("lab", words, message);
    }

    #[track_caller]
    fn refuses(&self, personality: &str, words: &[&str], message: &str) {
        let result = self.run(personality, words);
        let stdout = result.text();
        let output =
            format!("{personality} {}: status {}\n{stdout}{}", words.join(" "), result.status, result.stderr);
        assert_eq!(result.status, 1, "{output}");
        assert!(result.stderr.contains(message), "{output}does not contain {message:?}");
        assert_eq!(stdout, "", "{output}");
    }

    /// Runs `lockstep lab`, asserts success, and returns stdout.
    #[track_caller]
    pub fn lab(&self, words: &[&str]) -> String {
        let result = self.run("lab", words);
        assert_eq!(result.status, 0, "lab {}: {}", words.join(" "), result.stderr);
        result.text()
    }

    /// Starts `lockstep lab api`, through which servers can fence each other until the result is dropped.
    pub fn cloud(&self) -> CloudApi {
        CloudApi(self.command("lab", &["api"]).stdout(Stdio::null()).spawn().expect("the program starts"))
    }

    /// Runs `lockstep lab fault` and asserts success.
    #[track_caller]
    pub fn fault(&self, words: &[&str]) {
        self.lab(&[&["fault"], words].concat());
    }

    /// Boots a 512 MB server with the minimal init and one interface on each of `networks`.
    #[track_caller]
    pub fn boot(&self, name: &str, networks: &[&str]) {
        self.boot_with("This system", "tiny", name, networks);
    }

    /// Boots a 512 MB server with the given image and init, and one interface on each of `networks`.
    #[track_caller]
    pub fn boot_with(&self, image: &str, init: &str, name: &str, networks: &[&str]) {
        let nics: Vec<String> = networks.iter().map(|network| format!("net-id={network}")).collect();
        let fixed = ["boot", "--flavor", "2", "--no-public", "--no-service-net"];
        let mut words = [&fixed[..], &["--image", image, "--init", init]].concat();
        for nic in &nics {
            words.extend(["--nic", nic]);
        }
        words.push(name);
        self.nova(&words);
    }

    /// Whether `server` reaches `address` within ten attempts. A loaded machine can lose single packets.
    pub fn eventually_reaches(&self, server: &str, address: &str) -> bool {
        (0..10).any(|_| self.reaches(server, address))
    }

    /// Whether packets pass between `server` and `address` in both directions, probed by connecting to a
    /// closed TCP port.
    pub fn reaches(&self, server: &str, address: &str) -> bool {
        let result = self.ssh(server, &format!("timeout 1 bash -c '</dev/tcp/{address}/9'"));
        result.stderr.contains("Connection refused")
    }

    /// Lists everything of this lab that exists on the host.
    pub fn leftovers(&self) -> Vec<String> {
        leftovers::of(&self.name)
    }

    /// Runs a shell command in a server, whatever its exit status.
    pub fn ssh(&self, server: &str, words: &str) -> CommandOutput {
        self.run("nova", &["ssh", server, words])
    }

    /// Runs a shell script in a server, asserts that each of its commands succeeds, and returns stdout.
    #[track_caller]
    pub fn inside(&self, server: &str, words: &str) -> String {
        let result = self.ssh(server, &stopping_at_failure(words));
        assert_eq!(result.status, 0, "{server}# {words}\n{}{}", result.text(), result.stderr);
        result.text()
    }

    /// Runs a shell script in a server and asserts that each of its commands succeeds before the timeout, even if it
    /// cannot be killed.
    #[track_caller]
    pub fn inside_with_timeout(&self, timeout: Duration, server: &str, words: &str) {
        let script = stopping_at_failure(words);
        let mut child = self.command("nova", &["ssh", server, &script]).spawn().expect("nova starts");
        let end = Instant::now() + timeout;
        let status = loop {
            if let Some(status) = child.try_wait().expect("wait for the child") {
                break status;
            }
            if Instant::now() >= end {
                // Do not wait: the command may be unkillable until its server stops.
                let _ = child.kill();
                panic!("{server}# {words}: not within {timeout:?}");
            }
            std::thread::sleep(Duration::from_millis(20));
        };
        assert!(status.success(), "{server}# {words}: {status}");
    }

    /// Runs a shell command in a server, asserts its exit status, and returns stdout followed by stderr.
    #[track_caller]
    pub fn expect_status(&self, server: &str, words: &str, status: i32) -> String {
        let result = self.ssh(server, words);
        let output = format!("{}{}", result.text(), result.stderr);
        assert_eq!(result.status, status, "{server}# {words}\n{output}");
        output
    }

    /// Sets the memory limit of every server. Fails if the host has no memory cgroup for them.
    pub fn limit_memory(&self, mib: u64) -> io::Result<()> {
        let name = format!("lockstep-{}", self.name);
        for (root, file) in [("memory", "memory.limit_in_bytes"), ("", "server/memory.max")] {
            let directory = PathBuf::from("/sys/fs/cgroup").join(root).join(&name);
            let servers = std::fs::read_dir(&directory).into_iter().flatten().flatten();
            // Skip the cgroup of the block device daemons, which has no limit.
            let limits: Vec<_> = servers
                .filter(|server| server.file_name() != "block-daemons")
                .map(|server| server.path().join(file))
                .filter(|f| f.exists())
                .collect();
            for limit in &limits {
                std::fs::write(limit, (mib << 20).to_string())
                    .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", limit.display())))?;
            }
            if !limits.is_empty() {
                return Ok(());
            }
        }
        Err(io::Error::new(io::ErrorKind::Unsupported, "the servers have no memory cgroup"))
    }

    /// Repeats a shell command in a server until it succeeds. Panics with its last output after the timeout.
    #[track_caller]
    pub fn wait_until(&self, timeout: Duration, server: &str, words: &str) {
        let end = Instant::now() + timeout;
        loop {
            let result = self.ssh(server, words);
            if result.status == 0 {
                return;
            }
            let output = format!("{}{}", result.text(), result.stderr);
            assert!(Instant::now() < end, "{server}# {words}: not within {timeout:?}\n{output}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// A running `lockstep lab api`, which servers reach at http://127.0.0.1:5000/v3 with any credentials. Killed
/// on drop.
#[derive(Debug)]
pub struct CloudApi(Child);

impl Drop for CloudApi {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for TestLab {
    fn drop(&mut self) {
        let gone = self.run("lab", &["down"]);
        if !std::thread::panicking() {
            assert_eq!(gone.status, 0, "down: {}", gone.stderr);
            assert_eq!(self.leftovers(), Vec::<String>::new(), "left behind");
        }
    }
}
