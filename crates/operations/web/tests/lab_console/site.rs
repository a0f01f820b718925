//! Certificates and consoles on this host's loopback interface.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

pub const PASSWORD: &str = "correct horse";

pub struct Site(TempDir);

impl Site {
    pub fn bare() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// A site with certificates for `nodes`. Its commands run as the node `localhost`.
    pub fn certified(nodes: &[&str]) -> Self {
        let site = Self::bare();
        let output = site.run(&format!("tls create tls localhost {}", nodes.join(" ")), "");
        assert!(output.status.success(), "{output:?}");
        site
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn command(&self, words: &str) -> Command {
        let mut command = Command::new(fixtures::program());
        command.args(words.split_whitespace()).current_dir(&self.0).stdout(Stdio::piped());
        command.env("LOCKSTEP_RUN", self.path("run")).env("LOCKSTEP_TLS_DIR", self.path("tls/localhost"));
        command
    }

    pub fn run(&self, words: &str, input: &str) -> Output {
        let child = self.command(words).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.as_ref().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }

    pub fn console(&self, options: &str) -> Server {
        let mut process = self.command(&format!("web --listen 127.0.0.1:0 {options}")).spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut address =
            || lines.next().expect("the console starts").unwrap().rsplit(' ').next().unwrap().to_owned();
        let url = address();
        Server { process, url, shared: if options.contains("--share") { address() } else { String::new() } }
    }

    /// Returns the status, which is 0 without a response, and the body.
    pub fn curl(&self, url: &str, options: &[&str]) -> (u16, String) {
        let fixed = ["-sk", "-m", "10", "--noproxy", "*", "-w", "\n%{http_code}", url];
        let output = Command::new("curl").current_dir(&self.0).args(fixed).args(options).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let (body, status) = text.rsplit_once('\n').unwrap();
        (status.parse().unwrap(), body.to_owned())
    }

    pub fn overview(&self, console: &Server) -> Value {
        self.curl(&format!("{}api/overview", console.url), &[]).1.parse().unwrap()
    }
}

pub struct Server {
    pub process: Child,
    pub url: String,
    pub shared: String,
}

impl Server {
    pub fn peak_mib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.id())).unwrap();
        let kib = status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap();
        kib.parse::<u64>().unwrap().div_ceil(1024)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub fn free_port() -> u16 {
    std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

#[track_caller]
pub fn eventually(mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(30), "timed out");
        std::thread::sleep(Duration::from_millis(100));
    }
}
