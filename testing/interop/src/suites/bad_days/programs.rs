//! Starts and stops the programs of `programs.py`, and reads their ledgers.
//!
//! The programs and this process share a directory of the host, the shelf, which no fault affects. It holds the ledgers, and
//! empty files that announce each phase.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::Trial;
use super::verdict::Outcome;

pub const PYTHON: &str = "/usr/bin/python3";

/// The limit for a warm-up, and for the programs to exit once the fault is over. It is several ping timeouts.
const WAIT_MAX: Duration = Duration::from_secs(240);

/// A workload. Each is the class of the same name in `programs.py`, which describes it.
#[derive(Clone, Copy, Debug)]
pub enum Program {
    Tar,
    Cp,
    Rsync,
    Chmod,
    Git,
    Sqlite,
    Appender,
    Image,
    Queue,
    Flock,
    Fcntl,
    Close,
    Rename,
    Syncfs,
    SyncfsData,
    Fsync,
    OpenCopy,
}

/// The two clients of a scenario.
#[derive(Clone, Copy, Debug)]
pub enum Client {
    /// Runs the programs. Faults of a client hit this one.
    Worker,
    /// From the start of the fault, lists the worker's files and competes for its jobs and locks.
    Rival,
}

/// The programs of one side of a scenario. Its scripts expect the mount point in `$top`, and the shelf in `$shelf`.
pub struct Programs {
    programs: &'static [Program],
    seed: u64,
    shelf: PathBuf,
}

impl Programs {
    pub fn new(trial: &Trial<'_>, programs: &'static [Program]) -> anyhow::Result<Self> {
        let shelf = Self::shelf_of(trial);
        fs::create_dir_all(shelf.join("ledgers"))?;
        fs::write(shelf.join("driver.py"), include_str!("driver.py"))?;
        fs::write(shelf.join("programs.py"), include_str!("programs.py"))?;
        Ok(Self { programs, seed: trial.seed, shelf })
    }

    pub fn shelf_of(trial: &Trial<'_>) -> PathBuf {
        trial.directory.join("shelf")
    }

    /// A script that starts the client's programs in the background.
    pub fn start_script(&self, client: Client) -> String {
        let driver = self.driver(&format!("{client:?}"));
        format!("setsid {driver} >$shelf/{client:?}.log 2>&1 </dev/null &")
    }

    /// A script that examines everything that the ledgers call a success. Its output is for [`Self::outcome`].
    pub fn survey_script(&self) -> String {
        self.driver("Survey")
    }

    fn driver(&self, role: &str) -> String {
        let names: Vec<_> = self.programs.iter().map(|program| format!("{program:?}")).collect();
        format!("{PYTHON} -BS $shelf/driver.py {role} $top {} {}", self.seed, names.join(" "))
    }

    /// Waits until each of the worker's programs has made enough calls for a client's caches to be in use.
    pub fn await_warm_up(&self) -> anyhow::Result<()> {
        self.wait(Client::Worker, "warm up", || {
            self.programs.iter().all(|program| self.shelf.join(format!("{program:?}.warm")).exists())
        })
    }

    /// Waits until the ledgers have `count` more successes than now.
    pub fn await_successes(&self, count: usize) -> anyhow::Result<()> {
        let successes =
            || self.ledger().map_or(0, |text| text.lines().filter(|line| line.starts_with("ok")).count());
        let target = successes() + count;
        self.wait(Client::Worker, "make progress", || successes() >= target)
    }

    /// Tells the programs that the fault has begun, which starts the rival's.
    pub fn announce_fault(&self) -> anyhow::Result<()> {
        Ok(fs::write(self.shelf.join("fault"), "")?)
    }

    /// Tells the programs to finish, and waits for those of `clients`.
    pub fn stop(&self, clients: &[Client]) -> anyhow::Result<()> {
        fs::write(self.shelf.join("stop"), "")?;
        clients.iter().try_for_each(|&client| {
            self.wait(client, "finish", || self.shelf.join(format!("{client:?}.done")).exists())
        })
    }

    pub fn outcome(&self, survey: &str) -> anyhow::Result<Outcome> {
        fs::write(self.shelf.join("survey"), survey)?;
        Outcome::new(&self.ledger()?, survey)
    }

    fn ledger(&self) -> anyhow::Result<String> {
        let read = |path: &Path| fs::read_to_string(path).with_context(|| path.display().to_string());
        fs::read_dir(self.shelf.join("ledgers"))?.map(|entry| read(&entry?.path())).collect()
    }

    /// A program records every error of the file system in its ledger, so anything in the client's log is a crash.
    fn wait(&self, client: Client, goal: &str, is_reached: impl Fn() -> bool) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            let is_reached = is_reached();
            let log = fs::read_to_string(self.shelf.join(format!("{client:?}.log"))).unwrap_or_default();
            ensure!(log.is_empty(), "a program of the {client:?} client has crashed:\n{log}");
            if is_reached {
                return Ok(());
            }
            ensure!(
                started.elapsed() < WAIT_MAX,
                "the programs of the {client:?} client did not {goal} within {} s",
                WAIT_MAX.as_secs()
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// A script that takes all free space of a file system, with files in the new `directory`.
pub fn fill_script(directory: &str) -> String {
    format!(
        "mkdir {directory}; number=0; size=$(($(stat -f -c '%a * %S' {directory}) * 9 / 10))
        while [ $size -ge 4096 ]; do
            number=$((number + 1))
            fallocate -l $size {directory}/$number 2>/dev/null || size=$((size / 4))
        done
        head -c 64M /dev/zero >>{directory}/1 2>/dev/null || true"
    )
}
