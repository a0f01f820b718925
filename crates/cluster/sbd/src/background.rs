//! Continues in a child process, for which the caller of the command does not wait.
//!
//! That makes a daemon of `sbd watch`. The other commands need it because a process cannot exit while one of its threads
//! waits for a hung device.

use std::fs::File;
use std::io::{self, BufRead, BufReader, PipeWriter, Write};
use std::process::ExitCode;

use serde::{Deserialize, Serialize};

/// What a command prints, and its exit status.
#[derive(Default, Deserialize, Serialize)]
pub struct Outcome {
    pub output: String,
    pub errors: String,
    pub status: u8,
}

/// The process that the caller waits for.
pub struct Foreground(PipeWriter);

impl Outcome {
    pub fn fail(&mut self, program: &str, why: impl std::fmt::Display) {
        self.errors += &format!("{program}: {why}\n");
        self.status = 1;
    }

    pub fn print(&self) -> ExitCode {
        print!("{}", self.output);
        eprint!("{}", self.errors);
        self.status.into()
    }
}

impl Foreground {
    /// Makes the foreground process print `outcome` and exit.
    pub fn finish(mut self, outcome: &Outcome) {
        // It may have been killed.
        let _ = writeln!(self.0, "{}", serde_json::json!(outcome));
    }
}

/// Runs `work` in the child, which has no standard input or output. The process must not have a second thread.
pub fn run(program: &str, work: impl FnOnce(Foreground) -> ExitCode) -> ExitCode {
    let attempt = || {
        let (reader, writer) = io::pipe()?;
        let null = File::options().read(true).write(true).open("/dev/null")?;
        // SAFETY: the process has no other thread.
        match unsafe { libc::fork() } {
            -1 => Err(io::Error::last_os_error()),
            0 => {
                rustix::stdio::dup2_stdin(&null)?;
                rustix::stdio::dup2_stdout(&null)?;
                rustix::stdio::dup2_stderr(&null)?;
                Ok(work(Foreground(writer)))
            }
            _ => {
                drop(writer);
                let line = BufReader::new(reader).lines().next();
                let line = line.ok_or_else(|| io::Error::other("the background process has died"))??;
                Ok(serde_json::from_str::<Outcome>(&line)?.print())
            }
        }
    };
    attempt().unwrap_or_else(|why: io::Error| {
        eprintln!("{program}: {why}");
        ExitCode::FAILURE
    })
}

/// Like [`run`], for work that ends with its outcome.
pub fn complete(program: &str, work: impl FnOnce() -> Outcome) -> ExitCode {
    run(program, |foreground| {
        foreground.finish(&work());
        ExitCode::SUCCESS
    })
}
