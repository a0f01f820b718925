//! `lockstep backup`: saves a node's configuration in one file, and restores it after a reinstallation.
//!
//! A backup has no Raft log and no saved membership views. They record votes, and a node that returned with older ones
//! could vote twice or help to elect a leader that lacks a committed change. Without them, it rejoins as a new disk does.

mod accounts;
mod archive;
mod completeness;
mod contents;
mod restore;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::{CommandFactory, Parser};

use crate::daemons::{self, Kind};
use crate::links;
use crate::system::{POLL, require_root};
use archive::Backup;
use completeness::RunningPool;
use contents::{Entries, POOL};

/// How long `glusterd` may take to write a change to its files.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// Save this node's configuration, or restore it after a reinstallation
///
/// A backup has the settings of DRBD, the cluster, the lock manager and GlusterFS, with their keys and passwords, and no
/// data.
#[derive(Parser)]
#[command(name = "lockstep backup")]
enum Arguments {
    /// Write a tar.gz that only its owner can read; the daemons can keep running
    Create {
        /// The backup, which must not exist
        file: PathBuf,
    },
    /// Restore this node's own settings; it gets the CIB and the volumes from the other nodes
    ///
    /// The whole backup is checked first. No service is enabled or started.
    Restore {
        /// The backup
        file: PathBuf,
        #[command(flatten)]
        options: restore::Options,
    },
}

/// The clap definition of `lockstep backup`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn main(args: Vec<OsString>) -> ExitCode {
    crate::run(args, |arguments| {
        require_root()?;
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
        match arguments {
            Arguments::Create { file } => create(&file)?,
            Arguments::Restore { file, options } => restore(&file, &options)?,
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Reads the configuration, once it agrees with the running `glusterd`. Returns it with warnings.
fn collect_whole() -> anyhow::Result<(Entries, Vec<String>)> {
    let deadline = Instant::now() + STORE_TIMEOUT;
    loop {
        let pool = RunningPool::query().context("asking glusterd for its pool")?;
        let (entries, mut warnings) = contents::collect(Path::new("/"))?;
        let Some(pool) = pool else {
            if Path::new("/").join(POOL).join("lockstep/pool").exists()
                && !daemons::has_process_named("glusterd")
            {
                warnings
                    .push("glusterd is not running, so the volumes' files may be outdated or missing".into());
            }
            return Ok((entries, warnings));
        };
        let missing = pool.missing_from(&entries);
        if missing.is_empty() {
            return Ok((entries, warnings));
        }
        ensure!(
            Instant::now() < deadline,
            "no backup was written, because /{POOL} lacks {}. If the pool is adopted, any `gluster volume set` writes its \
             files again",
            missing.join(", ")
        );
        std::thread::sleep(POLL);
    }
}

fn create(file: &Path) -> anyhow::Result<()> {
    let (entries, warnings) = collect_whole()?;
    let backup = Backup { host: host_name(), products: links::enabled()?, entries };
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let write = || {
        // Its mode is 0600.
        let staged = tempfile::NamedTempFile::new_in(directory)?;
        backup.write(staged.as_file())?;
        staged.as_file().sync_all()?;
        staged.persist_noclobber(file).map_err(|failure| failure.error)?;
        anyhow::Ok(File::open(directory)?.sync_all()?)
    };
    write().with_context(|| format!("writing {}", file.display()))?;
    warnings.iter().for_each(|warning| eprintln!("lockstep backup: warning: {warning}"));
    let count = backup.entries.values().filter(|entry| entry.contents.is_some()).count();
    println!("{}: {count} files, with keys and passwords: keep it secret", file.display());
    Ok(())
}

fn restore(file: &Path, options: &restore::Options) -> anyhow::Result<()> {
    let read = || Backup::read(fs::File::open(file)?);
    let backup = read().with_context(|| format!("nothing was restored from {}", file.display()))?;
    let has_cluster = daemons::running()?.iter().any(|daemon| daemon.kind == Kind::Cluster);
    ensure!(
        !has_cluster && !["glusterd", "pacemakerd"].into_iter().any(daemons::has_process_named),
        "nothing was restored, because glusterd or a cluster manager is running and would overwrite it: stop them first"
    );
    for line in restore::run(&backup, Path::new("/"), &host_name(), options)? {
        println!("{line}");
    }
    let disabled = Vec::from_iter(&backup.products - &links::enabled()?);
    if !disabled.is_empty() {
        println!("next: `lockstep links enable {}`, and enable and start the services", disabled.join(" "));
    }
    Ok(())
}
