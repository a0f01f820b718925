//! `lockstep guard`: keeps the configuration while a package manager removes the originals, whose paths Lockstep uses.
//!
//! The guard exists only while a package manager runs. At other times every file is at its usual path and nowhere else,
//! so the originals, earlier releases and backups find it there, and what the administrator deletes stays deleted.

mod shelter;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use anyhow::Context;
use clap::{CommandFactory, Parser};

use crate::daemons::{self, Kind};
use crate::system::{has_systemd, remove_if_present, require_root, systemctl};
use crate::{diversion, links};
use shelter::Shelter;

/// Has a file for each package manager that is running, named after its process id. Its lock serialises all commands.
const HOLDERS: &str = "/run/lockstep-guard";

/// The scripts of GlusterFS's RPM call systemctl(1) directly, so the filter of `lockstep links` does not see them.
const GLUSTERD_DROP_IN: &str = "/run/systemd/system/glusterd.service.d/lockstep-guard.conf";

/// How long a running daemon may find one of its paths missing.
const WATCH_INTERVAL: Duration = Duration::from_millis(20);

/// Keep the configuration while the originals' packages are removed or purged
///
/// dpkg's hooks and the RPM's triggers run this. It covers the products that are enabled or whose daemons run.
#[derive(Parser)]
#[command(name = "lockstep guard")]
enum Arguments {
    /// Protect the configuration until the package manager ends the guard or exits
    Begin(Holder),
    /// Put back what the package manager has deleted, and end its guard
    End(Holder),
    /// Put back what was deleted, and end a guard whose package manager is gone, as after a power cut
    Repair,
    #[command(hide = true)]
    Watch(Holder),
}

#[derive(clap::Args)]
struct Holder {
    /// The package manager's process id
    pid: u32,
}

/// The clap definition of `lockstep guard`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn main(args: Vec<OsString>) -> ExitCode {
    crate::run(args, |arguments| {
        require_root()?;
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
        let shelter = Shelter::below(Path::new("/"));
        match arguments {
            Arguments::Begin(Holder { pid }) => begin(&shelter, pid).context(
                "cannot protect the configuration; to remove packages without that, stop the daemons and run `lockstep links disable all`",
            )?,
            Arguments::End(Holder { pid }) => {
                let holders = Holders::lock()?;
                holders.remove(pid)?;
                settle(&shelter, &holders)?;
            }
            Arguments::Repair => settle(&shelter, &Holders::lock()?)?,
            Arguments::Watch(Holder { pid }) => watch(&shelter, pid)?,
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn products_in_use() -> anyhow::Result<BTreeSet<String>> {
    let running = daemons::running()?.into_iter().filter_map(|daemon| match daemon.kind {
        Kind::Drbd => Some("drbd"),
        Kind::Glusterd | Kind::GlusterMount(_) => Some("gluster"),
        Kind::LockManager => Some("dlm"),
        Kind::Cluster | Kind::Sbd | Kind::Witness => Some("cluster"),
        _ => None,
    });
    Ok(links::enabled()?.into_iter().chain(running.map(str::to_owned)).collect())
}

fn begin(shelter: &Shelter, pid: u32) -> anyhow::Result<()> {
    let holders = Holders::lock()?;
    settle(shelter, &holders)?;
    let products = products_in_use()?;
    if products.is_empty() {
        return Ok(());
    }
    holders.add(pid)?;
    // dpkg runs no hook after a fatal error or a signal. The watcher's process group is out of the terminal's reach.
    let mut watcher = Command::new(std::env::current_exe()?);
    watcher.args(["guard", "watch", &pid.to_string()]).current_dir("/").process_group(0);
    watcher.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    watcher.spawn().context("cannot start the watcher")?;
    if shelter.is_open() {
        return Ok(());
    }
    shelter.open(&products)?;
    if products.contains("gluster") && has_systemd() && !diversion::uses_dpkg() {
        Path::new(GLUSTERD_DROP_IN).parent().map_or(Ok(()), fs::create_dir_all).context(GLUSTERD_DROP_IN)?;
        fs::write(GLUSTERD_DROP_IN, "[Unit]\nRefuseManualStop=yes\n").context(GLUSTERD_DROP_IN)?;
        systemctl(&["daemon-reload"])?;
    }
    Ok(())
}

fn watch(shelter: &Shelter, pid: u32) -> anyhow::Result<()> {
    loop {
        std::thread::sleep(WATCH_INTERVAL);
        let holders = Holders::lock()?;
        if !holders.running()?.contains(&pid) {
            return settle(shelter, &holders);
        }
        // A failure may be a race with the package manager. The end of the guard repeats the work, and reports errors.
        let _ = shelter.restore_paths();
    }
}

/// Puts back what is missing, and ends the guard unless a package manager still holds it.
fn settle(shelter: &Shelter, holders: &Holders) -> anyhow::Result<()> {
    if !holders.running()?.is_empty() {
        return shelter.restore_all();
    }
    shelter.close()?;
    if Path::new(GLUSTERD_DROP_IN).exists() {
        remove_if_present(Path::new(GLUSTERD_DROP_IN))?;
        systemctl(&["daemon-reload"])?;
    }
    Ok(())
}

/// The package managers for which the guard is kept, locked against other commands.
struct Holders {
    _lock: File,
}

impl Holders {
    fn lock() -> anyhow::Result<Self> {
        let lock = fs::create_dir_all(HOLDERS).and_then(|()| File::open(HOLDERS)).context(HOLDERS)?;
        // A user who could open the directory could hold its lock, and so block the package manager.
        rustix::fs::fchmod(&lock, rustix::fs::Mode::RWXU).context(HOLDERS)?;
        lock.lock().context(HOLDERS)?;
        Ok(Self { _lock: lock })
    }

    fn add(&self, pid: u32) -> anyhow::Result<()> {
        fs::write(format!("{HOLDERS}/{pid}"), "").context(HOLDERS)
    }

    fn remove(&self, pid: u32) -> anyhow::Result<()> {
        remove_if_present(&Path::new(HOLDERS).join(pid.to_string()))
    }

    /// Forgets those that have exited, and returns the others.
    fn running(&self) -> anyhow::Result<Vec<u32>> {
        let names = fs::read_dir(HOLDERS).context(HOLDERS)?.flatten().map(|entry| entry.file_name());
        let (running, exited): (Vec<u32>, Vec<u32>) = names
            .filter_map(|name| name.to_str()?.parse::<u32>().ok())
            .partition(|pid| fs::read_link(format!("/proc/{pid}/exe")).is_ok());
        exited.into_iter().try_for_each(|pid| self.remove(pid))?;
        Ok(running)
    }
}
