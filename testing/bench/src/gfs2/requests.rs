//! Counts the FUSE requests per file operation, with the kernel's tracepoints.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::files::{self, Scale};
use crate::figure::{Figure, Goal};

/// How often the benchmark repeats a file operation, in order to average the number of FUSE requests that it
/// causes.
const TIMES: usize = 100;

/// The number of files in the directory with which the benchmark counts the FUSE requests of a listing.
const LISTED: usize = 20;

const TRACING: &str = "/sys/kernel/tracing";
const EVENT: &str = "events/fuse/fuse_request_send";

/// A tracefs instance that records one mount's FUSE requests.
struct Trace(PathBuf);

impl Trace {
    fn begin(directory: &Path) -> anyhow::Result<Self> {
        if !Path::new(TRACING).join("events").exists() {
            let flags = rustix::mount::MountFlags::empty();
            rustix::mount::mount("tracefs", TRACING, "tracefs", flags, c"").context("mounting tracefs")?;
        }
        let trace = Self(Path::new(TRACING).join(format!("instances/bench-{}", std::process::id())));
        fs::create_dir(&trace.0).context("a trace")?;
        let device = directory.metadata()?.dev();
        // The kernel's internal `dev_t` has a 20-bit minor number.
        let major = rustix::fs::major(device);
        let minor = rustix::fs::minor(device);
        trace.set(
            &format!("{EVENT}/filter"),
            &format!("connection=={}", u64::from(major) << 20 | u64::from(minor)),
        )?;
        trace.set("buffer_size_kb", "8192")?;
        Ok(trace)
    }

    fn set(&self, name: &str, value: &str) -> anyhow::Result<()> {
        let path = self.0.join(name);
        fs::write(&path, value).with_context(|| path.display().to_string())
    }

    /// Counts the FUSE requests that the kernel sends while `work` runs.
    fn during(&self, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<usize> {
        self.set("trace", "")?;
        self.set(&format!("{EVENT}/enable"), "1")?;
        let done = work();
        self.set(&format!("{EVENT}/enable"), "0")?;
        done?;
        Ok(fs::read_to_string(self.0.join("trace"))?.matches("fuse_request_send:").count())
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        // If this fails, the instance stays visible in tracefs.
        let _ = fs::remove_dir(&self.0);
    }
}

/// Counts the FUSE requests that create, stat, listing and untar need in `directory`. Fails if the kernel
/// lacks the FUSE tracepoints.
pub fn count(directory: &Path, amount: &Scale) -> anyhow::Result<Vec<Figure>> {
    let trace = Trace::begin(directory)?;
    let counted = directory.join("counted");
    fs::create_dir(&counted)?;
    let paths = |count: usize| (0..count).map(|number| counted.join(number.to_string()));
    let figure = |what: &str, requests: usize, times: usize, goal: f64| {
        Figure::once(
            format!("requests: {what}"),
            requests as f64 / times as f64,
            "",
            Some(Goal::AtMost(goal)),
        )
    };

    let created = trace.during(|| files::create_files(paths(TIMES)))?;
    let all = || paths(TIMES).try_for_each(|path| path.metadata().map(drop));
    all()?;
    let stat = trace.during(|| Ok(all()?))?;
    for path in paths(TIMES).skip(LISTED) {
        fs::remove_file(path)?;
    }
    super::drop_caches(directory)?;
    let listed = trace.during(|| {
        for entry in fs::read_dir(&counted)? {
            entry?.metadata()?;
        }
        Ok(())
    })?;
    let untarred = trace.during(|| files::untar(directory, amount))?;
    Ok(vec![
        figure("create, write and close a file", created, TIMES, 6.0),
        figure("stat, warm", stat, TIMES, 0.0),
        figure("ls -l of 20 files", listed, 1, 4.0),
        figure("untar, for each file", untarred, amount.tree_files, 11.0),
    ])
}
