//! NFS and SMB servers on GFS2 and on volumes, set up from the repository's examples.
//!
//! Samba and NFS-Ganesha run in lab servers. The kernel's NFS server and client run in User Mode Linux, because the
//! host's kernel may have neither. What each server does is a function of `exports/steps.sh`.

mod file_handles;
mod nfs;
mod packages;
mod site;
mod smb;
mod torture;

use anyhow::anyhow;
use rustix::thread::UnshareFlags;

use crate::qemu;
use crate::scenario::{self, Listed, Need, Selection};
use nfs::Server::{Ganesha, Kernel};
use site::Storage::{self, Gfs2, Volume};

const LAB: &[Need] = &[Need::Root, Need::Path("/dev/fuse"), Need::Program("python3")];
const NFS: &[Need] = &[
    Need::All(LAB),
    Need::Path(crate::uml::KERNEL),
    Need::Path("/dev/net/tun"),
    Need::Path("/usr/lib/ocf/resource.d/heartbeat/nfsserver"),
];
const ORIGINAL: &[Need] = &[Need::All(LAB), Need::Program("glusterd")];

struct Scenario {
    name: &'static str,
    quick: bool,
    needs: &'static [Need],
    /// Returns what it has measured.
    run: fn(Storage) -> anyhow::Result<String>,
    storage: Storage,
}

impl Listed for Scenario {
    fn name(&self) -> &str {
        self.name
    }

    fn is_quick(&self) -> bool {
        self.quick
    }

    fn needs(&self) -> &[Need] {
        self.needs
    }
}

macro_rules! on_both {
    ($(($name:literal, $quick:literal, $needs:expr, $run:expr),)*) => {
        &[$(
            Scenario { name: concat!($name, "-gfs2"), quick: $quick, needs: $needs, run: $run, storage: Gfs2 },
            Scenario { name: concat!($name, "-volume"), quick: $quick, needs: $needs, run: $run, storage: Volume },
        )*]
    };
}

const SCENARIOS: &[Scenario] = on_both![
    ("handles", true, LAB, file_handles::check),
    ("ganesha", true, NFS, |storage| nfs::fail_over(Ganesha, storage)),
    ("nfsd", false, NFS, |storage| nfs::fail_over(Kernel, storage)),
    ("newest-kernel", false, NFS, nfs::serve_with_newest_kernel),
    ("ctdb", true, LAB, smb::share_from_two_nodes),
    ("smbtorture", false, ORIGINAL, torture::compare),
];

pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    Ok(scenario::run_concurrently(SCENARIOS, selection, 1, |scenario| {
        packages::download()?;
        if scenario.name.starts_with("newest-") {
            qemu::install()?;
        }
        // The thread gets a network without a route out, for the guests. The lab's helpers panic on a failure.
        let isolated = || {
            // SAFETY: a network namespace changes neither the file table nor the memory of the thread.
            unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNET) }?;
            (scenario.run)(scenario.storage)
        };
        std::thread::scope(|scope| scope.spawn(isolated).join())
            .map_err(|_| anyhow!("the scenario panicked; see the message above"))?
    }))
}
