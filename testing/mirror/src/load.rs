//! Runs `mirror-load` in a lab server and collects its acknowledgements.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use testing_lab::TestLab;

/// The path of `mirror-load` inside a server.
pub const LOAD: &str = "/usr/local/bin/mirror-load";

/// A running `mirror-load`. If dropped, it keeps running until its server stops.
#[derive(Debug)]
pub struct Load {
    child: Child,
    lines: Receiver<String>,
}

impl Load {
    /// Starts `mirror-load` in `server` with the arguments `words`.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn start(lab: &TestLab, server: &str, words: &str) -> Self {
        let mut command = lab.command("nova", &["ssh", server, &format!("exec {LOAD} {words}")]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("nova starts");
        let mut stdout = BufReader::new(child.stdout.take().expect("piped"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            let mut line = String::new();
            // A line without its newline was cut off, and does not count as an acknowledgement.
            while matches!(stdout.read_line(&mut line), Ok(1..)) && line.ends_with('\n') {
                if sender.send(line.trim_end().to_owned()).is_err() {
                    return;
                }
                line.clear();
            }
        });
        Self { child, lines }
    }

    /// Waits until the load generator has printed at least one line, and returns all lines not yet collected.
    ///
    /// # Panics
    /// If none arrives within `timeout`, or the load generator has exited.
    #[track_caller]
    pub fn next_lines(&mut self, timeout: Duration) -> Vec<String> {
        match self.lines.recv_timeout(timeout) {
            Ok(line) => [line].into_iter().chain(self.lines.try_iter()).collect(),
            Err(RecvTimeoutError::Timeout) => panic!("nothing was acknowledged within {timeout:?}"),
            Err(RecvTimeoutError::Disconnected) => panic!("the load ended: {}", self.stderr_text()),
        }
    }

    /// Collects the acknowledgement lines that the load generator prints for the duration `time`.
    pub fn lines_during(&mut self, time: Duration) -> Vec<String> {
        let end = Instant::now() + time;
        let mut output = Vec::new();
        while let Ok(line) = self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
            output.push(line);
        }
        output
    }

    fn stderr_text(&mut self) -> String {
        let mut text = String::new();
        if let Some(mut stderr) = self.child.stderr.take() {
            let _ = stderr.read_to_string(&mut text);
        }
        text
    }

    /// Stops the load generator and returns the output lines that have not been collected yet.
    ///
    /// # Panics
    /// If it failed.
    #[track_caller]
    pub fn stop(mut self) -> Vec<String> {
        drop(self.child.stdin.take());
        let output = self.remaining_lines();
        let status = self.child.wait().expect("the child can be waited for");
        assert!(status.success(), "the load failed: {}", self.stderr_text());
        output
    }

    /// Returns the load generator's remaining output lines after its lab server has lost power.
    ///
    /// # Panics
    /// If it does not exit.
    #[track_caller]
    pub fn lines_after_power_cut(mut self) -> Vec<String> {
        let output = self.remaining_lines();
        self.child.wait().expect("the child can be waited for");
        output
    }

    #[track_caller]
    fn remaining_lines(&self) -> Vec<String> {
        let mut output = Vec::new();
        loop {
            match self.lines.recv_timeout(Duration::from_secs(30)) {
                Ok(line) => output.push(line),
                Err(RecvTimeoutError::Disconnected) => return output,
                Err(RecvTimeoutError::Timeout) => panic!("the load does not end"),
            }
        }
    }
}
