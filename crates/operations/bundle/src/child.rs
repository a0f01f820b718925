//! Child processes with limits on time and output.

use std::io::{self, PipeReader, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, kill_process_group};

/// How often `lockstep bundle`, while it waits for a child process, checks whether the time limit has passed
/// or a signal has arrived.
const TICK: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };

pub struct Runner {
    pub timeout: Duration,
    /// The number of the signal that interrupted `lockstep bundle`, or 0.
    pub signal: Arc<AtomicUsize>,
}

impl Runner {
    pub fn interruption(&self) -> Option<u8> {
        Some(self.signal.load(Ordering::Relaxed) as u8).filter(|signal| *signal != 0)
    }

    /// Fails if a signal has interrupted `lockstep bundle`.
    pub fn check(&self) -> io::Result<()> {
        self.interruption().map_or(Ok(()), |_| Err(io::Error::other("interrupted; nothing was written")))
    }

    /// Runs a command for `lockstep bundle`, and kills it if it takes too long or prints more than
    /// `bytes_max`. Returns its standard output and error together, and its exit status.
    pub fn run(&self, command: Command, bytes_max: usize) -> (String, io::Result<ExitStatus>) {
        let mut output = Vec::new();
        let status = self.check().and_then(|()| spawn(command)).and_then(|(mut child, pipe)| {
            self.wait(&mut child, pipe, &mut output, bytes_max).inspect_err(|_| {
                // Not waited for: on a dead mount even SIGKILL may have no effect.
                let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
                output.truncate(bytes_max);
                drop_partial_line(&mut output);
            })
        });
        (String::from_utf8_lossy(&output).into_owned(), status)
    }

    fn wait(
        &self,
        child: &mut Child,
        mut pipe: PipeReader,
        output: &mut Vec<u8>,
        bytes_max: usize,
    ) -> io::Result<ExitStatus> {
        let deadline = Instant::now() + self.timeout;
        let mut buffer = vec![0; 1 << 16];
        let mut is_open = true;
        while Instant::now() < deadline {
            self.check()?;
            if !is_open && let Some(status) = child.try_wait()? {
                return Ok(status);
            }
            let mut pipes = Vec::from_iter(is_open.then(|| PollFd::new(&pipe, PollFlags::IN)));
            if poll(&mut pipes, Some(&TICK)) == Ok(1) {
                let count = pipe.read(&mut buffer)?;
                output.extend(&buffer[..count]);
                is_open = count > 0;
            }
            if output.len() > bytes_max {
                return Err(io::Error::other(format!("truncated at {} MiB", bytes_max >> 20)));
            }
        }
        Err(io::Error::other(format!("timed out after {} s", self.timeout.as_secs())))
    }
}

/// Cuts off an incomplete last line, because redaction would not recognise half a secret.
fn drop_partial_line(bytes: &mut Vec<u8>) {
    bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1));
}

fn spawn(mut command: Command) -> io::Result<(Child, PipeReader)> {
    let (reader, writer) = io::pipe()?;
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).process_group(0);
    Ok((command.env("LC_ALL", "C").spawn()?, reader))
}

#[cfg(test)]
mod tests {
    use super::{Arc, Command, Duration, Runner};

    #[test]
    fn endless_output_is_cut_after_a_whole_line() {
        let runner = Runner { timeout: Duration::from_secs(50), signal: Arc::default() };
        let mut command = Command::new("yes");
        command.arg("line");
        let (output, status) = runner.run(command, 1 << 20);
        assert!(output == "line\n".repeat((1 << 20) / 5));
        assert_eq!(status.unwrap_err().to_string(), "truncated at 1 MiB");
    }
}
