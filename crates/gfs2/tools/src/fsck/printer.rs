//! What `fsck.gfs2` shows while it runs: the findings, a progress bar on a terminal, and its question.

use std::cell::Cell;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use gfs2_check::{Error, Finding, Observer};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

const BAR_COLUMNS: usize = 30;
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
const CLEAR_LINE: &str = "\r\x1b[K";

pub struct Printer {
    verbosity: i16,
    /// Set by a signal, which cancels a check but lets the writing of its repairs finish.
    is_canceled: Arc<AtomicBool>,
    has_bar: bool,
    is_bar_visible: Cell<bool>,
    has_lost_output: Cell<bool>,
    drawn: Cell<Instant>,
    step: Cell<&'static str>,
}

impl Printer {
    pub fn new(verbosity: i16) -> Self {
        Self {
            verbosity,
            is_canceled: Arc::default(),
            has_bar: verbosity >= 0 && io::stderr().is_terminal(),
            is_bar_visible: Cell::new(false),
            has_lost_output: Cell::new(false),
            drawn: Cell::new(Instant::now()),
            step: Cell::new(""),
        }
    }

    pub fn cancel_on_signals(&self) -> io::Result<()> {
        for signal in [SIGINT, SIGTERM].into_iter().chain((!ignores_hangup()).then_some(SIGHUP)) {
            signal_hook::flag::register(signal, Arc::clone(&self.is_canceled))?;
        }
        Ok(())
    }

    pub fn check_canceled(&self) -> Result<(), Error> {
        if self.is_canceled.load(Relaxed) { Err(Error::Canceled) } else { Ok(()) }
    }

    /// A closed pipe or a full disk must not end a repair.
    fn print(&self, verbosity_min: i16, text: impl Display) {
        if self.verbosity >= verbosity_min {
            self.end_progress();
            if let Err(why) = writeln!(io::stdout(), "{text}")
                && why.kind() != io::ErrorKind::BrokenPipe
                && !self.has_lost_output.replace(true)
            {
                let _ = writeln!(io::stderr(), "fsck.gfs2: cannot write the output: {why}");
            }
        }
    }

    pub fn say(&self, text: impl Display) {
        self.print(0, text);
    }

    pub fn warn(&self, text: impl Display) {
        self.print(-1, text);
    }

    pub fn end_progress(&self) {
        if self.is_bar_visible.replace(false) {
            let _ = write!(io::stderr(), "{CLEAR_LINE}");
        }
    }

    /// An observer for a first look, whose findings the check repeats.
    pub fn without_findings(&self) -> impl Observer {
        ProgressOnly(self)
    }

    /// The end of the input means no.
    pub fn confirm(&self, findings: u64) -> Result<bool, Error> {
        loop {
            let _ = write!(io::stdout(), "Problems found: {findings}. Repair them as listed? (y/n) ");
            let _ = io::stdout().flush();
            match self.read_line()?.as_deref().map(str::trim) {
                Some("y" | "Y" | "yes") => return Ok(true),
                Some("n" | "N" | "no") | None => return Ok(false),
                Some(_) => {}
            }
        }
    }

    /// Reads without a buffer, so that the wait for a byte is the only place where it blocks.
    fn read_line(&self) -> Result<Option<String>, Error> {
        const LINE_BYTES_MAX: usize = 80;
        let input = io::stdin();
        let mut line = Vec::new();
        let mut byte = [0];
        while byte != *b"\n" && line.len() < LINE_BYTES_MAX {
            let pause = Timespec::try_from(REDRAW_INTERVAL).ok();
            let is_ready =
                poll(&mut [PollFd::new(&input, PollFlags::IN)], pause.as_ref()).is_ok_and(|ready| ready > 0);
            self.check_canceled()?;
            match is_ready.then(|| rustix::io::read(&input, &mut byte)) {
                Some(Ok(1)) => line.extend(byte),
                Some(_) => break,
                None => {}
            }
        }
        Ok((!line.is_empty()).then(|| String::from_utf8_lossy(&line).into_owned()))
    }
}

impl Observer for Printer {
    fn found(&self, finding: Finding) {
        self.warn(finding.text);
    }

    fn progress(&self, step: &'static str, done: u64, total: u64) -> ControlFlow<()> {
        if self.step.replace(step) != step {
            self.print(1, step);
        }
        if self.has_bar && self.drawn.get().elapsed() >= REDRAW_INTERVAL {
            let _ = write!(io::stderr(), "{CLEAR_LINE}{}", bar(step, done, total));
            self.is_bar_visible.set(true);
            self.drawn.set(Instant::now());
        }
        if self.is_canceled.load(Relaxed) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

/// Whether the process runs under nohup(1).
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (SIGHUP - 1)) != 0)
}

fn bar(step: &str, done: u64, total: u64) -> String {
    let percent = (done.min(total) * 100 / total.max(1)) as usize;
    format!("[{:<BAR_COLUMNS$}] {percent:>3}% {step}", "=".repeat(percent * BAR_COLUMNS / 100))
}

struct ProgressOnly<'a>(&'a Printer);

impl Observer for ProgressOnly<'_> {
    fn found(&self, _finding: Finding) {}

    fn progress(&self, step: &'static str, done: u64, total: u64) -> ControlFlow<()> {
        self.0.progress(step, done, total)
    }
}
