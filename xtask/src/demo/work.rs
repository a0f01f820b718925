//! A background workload in a server that prints one line per completed operation. Each line is timestamped
//! on arrival.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

use crate::demo::lab::Lab;
use crate::demo::screen::Screen;

/// The minimum time that the demo lets a background writer run, so that it reaches a steady state.
const FLOW_TIME_MIN: Duration = Duration::from_secs(2);
const FLOW_TIME_MAX: Duration = Duration::from_secs(60);

/// The interval at which the demo checks a background workload's progress.
const POLL: Duration = Duration::from_millis(100);

/// Returns the shell loop of the demo's background writer, as it is displayed. The loop writes a file, fsyncs
/// it and its directory, and only then prints its checksum.
pub fn files_below(directory: &str) -> String {
    format!(
        "mkdir {directory}; while f={directory}/$((++i)); head -c 4096 /dev/urandom > $f && sync $f {directory}\n\
         > do sha256sum $f; done"
    )
}

/// Turns a multi-line shell command as the demo shows it into a runnable script, by removing the `> ` prompt
/// from each continuation line.
fn script(line: &str) -> String {
    line.replace("\n> ", "\n")
}

/// A background workload of the demo, which prints one line per completed operation, and the lines printed so
/// far.
pub struct Workload {
    child: Child,
    lines: Receiver<(Instant, String)>,
    done: Vec<(Instant, String)>,
}

impl Workload {
    /// Starts the shell command `line` as a background workload in a lab server. The command may contain the
    /// continuation prompts with which the demo displays it.
    pub fn start(lab: &Lab, server: &str, line: &str) -> anyhow::Result<Self> {
        let mut command = lab.ssh(server, &script(line));
        // Discard stderr: errors are expected when the server loses power.
        let mut child =
            command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().context("starting the work")?;
        let stdout = child.stdout.take().context("the work's output")?;
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            let mut reader = BufReader::new(stdout);
            let mut line = String::new();
            // Ignore an unterminated last line.
            while reader.read_line(&mut line).is_ok_and(|bytes| bytes > 0) && line.ends_with('\n') {
                if sender.send((Instant::now(), std::mem::take(&mut line))).is_err() {
                    break;
                }
            }
        });
        Ok(Self { child, lines, done: Vec::new() })
    }

    /// Returns the number of operations that the demo's background workload has completed so far.
    pub fn count(&mut self) -> usize {
        self.done.extend(self.lines.try_iter());
        self.done.len()
    }

    /// Waits until the demo's background writer has written and fsynced `files_min` files, and at least two
    /// seconds have passed.
    pub fn wait_for_steady_state(
        &mut self,
        lab: &Lab,
        screen: &Screen,
        files_min: usize,
    ) -> anyhow::Result<()> {
        let begun = Instant::now();
        while self.count() < files_min || begun.elapsed() < FLOW_TIME_MIN {
            lab.check_interrupt()?;
            ensure!(!self.has_exited(), "the writer ended by itself after {} files", self.count());
            if begun.elapsed() > FLOW_TIME_MAX {
                bail!("only {} files were acknowledged in {FLOW_TIME_MAX:?}", self.count());
            }
            screen.bar(&format!("   {} files written, fsynced, acknowledged", self.count()));
            thread::sleep(POLL);
        }
        Ok(())
    }

    /// Waits until the demo's background workload completes its first operation after `instant`, and returns
    /// the time between that operation and the previous one.
    pub fn pause_at(&mut self, lab: &Lab, instant: Instant, timeout: Duration) -> anyhow::Result<Duration> {
        loop {
            self.count();
            let after = self.done.partition_point(|(at, _)| *at <= instant);
            if let Some((next, _)) = self.done.get(after) {
                let last = after.checked_sub(1).map_or(instant, |last| self.done[last].0);
                return Ok(*next - last);
            }
            lab.check_interrupt()?;
            ensure!(instant.elapsed() < timeout, "nothing was done for {timeout:?}");
            thread::sleep(POLL);
        }
    }

    /// Returns the longest time between two consecutive operations completed by the demo's background
    /// workload since `since`. It measures how long a fault stalled I/O.
    pub fn longest_pause(&mut self, since: Instant) -> Duration {
        self.count();
        let begin = self.done.partition_point(|(at, _)| *at <= since).saturating_sub(1);
        let pauses = self.done[begin..].windows(2).map(|pair| pair[1].0 - pair[0].0);
        pauses.max().unwrap_or_default()
    }

    fn has_exited(&mut self) -> bool {
        self.child.try_wait().is_ok_and(|status| status.is_some())
    }

    /// Waits for the demo's background workload to exit and returns all lines that it printed.
    pub fn lines(mut self) -> anyhow::Result<Vec<String>> {
        self.child.wait().context("waiting for the work's end")?;
        self.done.extend(self.lines.iter());
        Ok(self.done.into_iter().map(|(_, line)| line).collect())
    }

    /// Waits for the demo's background writer to exit. Returns a line in the format of sha256sum for each
    /// file that it wrote and fsynced in `directory`.
    pub fn acknowledged(self, directory: &str) -> anyhow::Result<Vec<String>> {
        let lines = self.lines()?;
        let is_wrong = |&index: &usize| !is_acknowledgement(&lines[index], directory, index + 1);
        if let Some(index) = (0..lines.len()).find(is_wrong) {
            bail!("unexpected output from the writer: {}", lines[index].trim_end());
        }
        Ok(lines)
    }
}

/// Whether `line` is a valid acknowledgement of file `number`: a SHA-256 checksum and the file's path.
fn is_acknowledgement(line: &str, directory: &str, number: usize) -> bool {
    line.trim_end().split_once("  ").is_some_and(|(sum, name)| {
        sum.len() == 64
            && sum.bytes().all(|b| b.is_ascii_hexdigit())
            && name == format!("{directory}/{number}")
    })
}

#[cfg(test)]
mod tests {
    use super::{files_below, is_acknowledgement, script};

    #[test]
    fn lines_of_sha256sum() {
        let is_seventh = |line: &str| is_acknowledgement(line, "/drbd/log", 7);
        let line = format!("{}  /drbd/log/7\n", "0f".repeat(32));
        assert!(is_seventh(&line));
        assert!(!is_acknowledgement(&line, "/drbd/log", 8));
        assert!(!is_seventh("sha256sum: /drbd/log/7: Input/output error\n"));
        assert!(!is_seventh(&line[1..]));
    }

    #[test]
    fn the_prompt_is_not_part_of_the_script() {
        assert!(script(&files_below("/drbd/log")).contains("/drbd/log\ndo sha256sum"));
    }
}
