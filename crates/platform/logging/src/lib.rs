//! The log of every daemon: `tracing` events to journald, a file, standard error or the kernel log (docs/logs.md).
//!
//! A thread that logs only queues a record. One writer thread does all I/O, so a full disk or a stalled journald
//! costs records, which are counted, and never blocks a data path.

mod limit;
mod panic;
mod record;
mod settings;
mod sink;
mod writer;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use signal_hook::consts::{SIGHUP, SIGUSR1, SIGUSR2};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

pub use limit::LogLimit;
pub use panic::end_process_on_panic;
use record::{Origin, Record};
pub use settings::{InvalidLevel, parse_level};
use settings::{Settings, Target};
use sink::Sink;
use writer::Queue;

static QUEUE: OnceLock<Queue> = OnceLock::new();

/// A builder for a daemon's log. The administrator's settings override what the daemon chooses here.
pub struct Log {
    origin: Origin,
    settings: Settings,
    target: Target,
    file: PathBuf,
    level: LevelFilter,
}

impl Log {
    /// Logs to the journal if standard error is connected to it, otherwise to standard error.
    ///
    /// `identifier` is the journal's `SYSLOG_IDENTIFIER` and, without `lockstep-`, names the default file.
    pub fn new(identifier: &'static str) -> Self {
        let directory = std::env::var_os("LOCKSTEP_RUN")
            .map_or_else(|| "/var/log/lockstep".into(), |run| Path::new(&run).join("log"));
        Self {
            origin: Origin { identifier, instance: None },
            settings: Settings::load(),
            target: if sink::stderr_is_journal() { Target::Journal } else { Target::Stderr },
            file: directory.join(format!("{}.log", identifier.trim_start_matches("lockstep-"))),
            level: LevelFilter::INFO,
        }
    }

    /// If the log would go to standard error, sends it to the daemon's default log file instead.
    pub fn or_default_file(self) -> Self {
        if self.target == Target::Stderr { Self { target: Target::File, ..self } } else { self }
    }

    /// For a daemon without standard error: uses the journal if journald is running, otherwise the kernel log.
    pub fn or_kernel(self) -> Self {
        Self { target: if sink::journal_is_running() { Target::Journal } else { Target::Kernel }, ..self }
    }

    /// Applies a `--log-file` option; `-` is standard error.
    pub fn file(self, path: Option<&Path>) -> Self {
        match path {
            Some(path) if path != Path::new("-") => Self { target: Target::File, file: path.into(), ..self },
            _ => self,
        }
    }

    /// Applies a `--log-level` option.
    pub fn level(self, level: LevelFilter) -> Self {
        Self { level, ..self }
    }

    /// Sets the device, mount point or volume that this process serves, to tell apart daemons with the same
    /// identifier.
    pub fn instance(mut self, instance: impl ToString) -> Self {
        self.origin.instance = Some(instance.to_string());
        self
    }

    /// The path of the log file, or `None` if the log does not go to a file.
    pub fn path(&self) -> Option<&Path> {
        (self.target() == Target::File).then_some(&self.file)
    }

    fn target(&self) -> Target {
        self.settings.target.unwrap_or(self.target)
    }

    /// Starts the writer thread. From then on SIGHUP, SIGUSR1 and SIGUSR2 reopen the file, panics are logged, and exit flushes
    /// the queue.
    ///
    /// # Errors
    /// If the log cannot be opened. A daemon may continue anyway, because opening is retried for each record.
    pub fn start(self) -> io::Result<()> {
        let mut sink = Sink::new(self.target(), self.settings.format, &self.file, self.origin);
        let opened = sink.create();
        let queue = Queue::start(sink)?;
        // Tools send SIGUSR1 and SIGUSR2 to GlusterFS's processes for dumps. They must not end a daemon that has none.
        [SIGHUP, SIGUSR1, SIGUSR2].into_iter().try_for_each(|signal| queue.wake_on(signal))?;
        let filter = self.settings.filter.unwrap_or_else(|| Targets::new().with_default(self.level));
        let subscriber = tracing_subscriber::registry().with(filter).with(QUEUE.get_or_init(|| queue));
        tracing::subscriber::set_global_default(subscriber).map_err(io::Error::other)?;
        flush_at_the_end();
        self.settings.errors.iter().for_each(|error| tracing::warn!("ignored: {error}"));
        opened
    }
}

impl<S: tracing::Subscriber> Layer<S> for &'static Queue {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        self.push(Record::of(event));
    }
}

/// Waits, for half a second at most, until queued records are written. Needed only before `abort` and `exec`.
pub extern "C" fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush();
    }
}

fn flush_at_the_end() {
    // SAFETY: `flush` uses only a static, which is never dropped, and no thread-local storage.
    unsafe { libc::atexit(flush) };
    let previous = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        tracing::error!("{panic}");
        flush();
        previous(panic);
    }));
}
