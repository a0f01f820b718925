//! Tests this build against an earlier release, whose stored state must open intact. From the previous release,
//! servers are upgraded one by one under load, and old and new nodes, clients and tools must interoperate. Older
//! releases must be refused.

mod cluster;
mod drbd;
mod gfs2;
mod gluster;
mod obsolete;
pub mod stored;
mod version;
mod writer;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};

use crate::scenario::{self, Need, Scenario, Selection};

use version::Version;

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path("/dev/fuse"),
    Need::Path("/lib/systemd/systemd"),
    Need::Program("python3"),
    Need::Program("curl"),
    Need::Program("getfattr"),
    Need::Program("fsck.gfs2"),
    Need::Program("mkfs.xfs"),
    Need::Program("socat"),
    Need::Path("/usr/sbin/sshd"),
];

/// The context of the release tests: the old and the current executable, and the directory for fixtures, if
/// any.
struct Release {
    old: PathBuf,
    current: PathBuf,
    fixtures: Option<PathBuf>,
}

impl Release {
    fn new(selection: &Selection) -> anyhow::Result<Self> {
        let old = selection
            .old
            .clone()
            .context("no old release: run `cargo xtask interop release`, or give `--old PROGRAM`")?;
        let current = fixtures::program();
        let read = |path: &Path| std::fs::read(path).with_context(|| path.display().to_string());
        ensure!(
            read(&old)? != read(&current)?,
            "{} is the program under test, not an old one",
            old.display()
        );
        Ok(Self { old, current, fixtures: selection.write_fixtures.clone() })
    }

    fn stored(&self, kind: &stored::Kind) {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let directory = self.fixtures.as_deref().unwrap_or(scratch.path());
        kind.store(&self.old, directory);
        kind.open(directory);
    }
}

/// Declares a scenario of the release test suite. Its body reports a failure by panicking, which has already
/// printed the message.
macro_rules! scenario {
    ($name:literal, |$release:ident| $body:expr) => {
        Scenario {
            name: $name,
            quick: false,
            needs: NEEDS,
            run: |$release| catch_unwind(AssertUnwindSafe(|| $body)).map_err(|_| anyhow!("see above")),
        }
    };
}

/// The scenarios for formats that every release has.
const SINCE_0_1: &[Scenario<Release>] = &[
    scenario!("stored-drbd", |r| r.stored(&stored::DRBD)),
    scenario!("stored-gfs2", |r| r.stored(&stored::GFS2)),
    scenario!("stored-pool", |r| r.stored(&stored::POOL)),
    scenario!("stored-cluster", |r| r.stored(&stored::CLUSTER)),
];

/// The scenarios for the previous release. In a `mixed` scenario, server `a` runs the version that comes first in
/// the scenario's name. That server has the lowest node id, so it leads the cluster.
const PREVIOUS: &[Scenario<Release>] = &[
    scenario!("upgrade-mirror", |r| drbd::upgrade(&r.old, &r.current)),
    scenario!("upgrade-cluster", |r| cluster::upgrade(&r.old, &r.current)),
    scenario!("upgrade-shared-gfs2", |r| gfs2::upgrade(&r.old, &r.current)),
    scenario!("upgrade-gluster", |r| gluster::upgrade(&r.old, &r.current)),
    scenario!("upgrade-deferred-entries", |r| gluster::upgrade_with_deferred_entries(&r.old, &r.current)),
    scenario!("mixed-mirror-old-new", |r| drbd::mixed(&r.old, &r.current)),
    scenario!("mixed-mirror-new-old", |r| drbd::mixed(&r.current, &r.old)),
    scenario!("mixed-cluster-old-new", |r| cluster::mixed(&r.old, &r.current)),
    scenario!("mixed-cluster-new-old", |r| cluster::mixed(&r.current, &r.old)),
    scenario!("mixed-gfs2-old-new", |r| gfs2::mixed(&r.old, &r.current)),
    scenario!("mixed-gfs2-new-old", |r| gfs2::mixed(&r.current, &r.old)),
    scenario!("mixed-gluster-old-new", |r| gluster::mixed(&r.old, &r.current)),
    scenario!("mixed-gluster-new-old", |r| gluster::mixed(&r.current, &r.old)),
];

/// The scenarios for the releases before the previous one.
const OBSOLETE: &[Scenario<Release>] = &[
    scenario!("refused-upgrade", |r| obsolete::upgrade(&r.old, &r.current)),
    scenario!("refused-cluster", |r| obsolete::cluster(&r.old, &r.current)),
    scenario!("refused-pool", |r| obsolete::pool(&r.old, &r.current)),
];

/// The scenarios for settings that only release 0.1.0 accepted.
const ONLY_0_1: &[Scenario<Release>] = &[
    scenario!("stored-pool-unsupported", |r| r.stored(&stored::POOL_UNSUPPORTED)),
    scenario!("stored-cib-unsupported", |r| r.stored(&stored::CIB_UNSUPPORTED)),
];

/// The scenarios for formats that release 0.2.0 has added.
const SINCE_0_2: &[Scenario<Release>] = &[
    scenario!("stored-shared-gfs2", |r| r.stored(&stored::SHARED_GFS2)),
    scenario!("stored-volumes", |r| r.stored(&stored::VOLUMES)),
    scenario!("stored-tls-and-rules", |r| r.stored(&stored::TLS_AND_RULES)),
];

/// The scenarios for formats that release 0.3.0 has added.
const SINCE_0_3: &[Scenario<Release>] = &[
    scenario!("stored-snapshots", |r| r.stored(&stored::SNAPSHOTS)),
    scenario!("stored-bitrot", |r| r.stored(&stored::BITROT)),
    scenario!("stored-session", |r| r.stored(&stored::SESSION)),
    scenario!("stored-claims", |r| r.stored(&stored::CLAIMS)),
    scenario!("stored-sbd", |r| r.stored(&stored::SBD)),
    scenario!("stored-gfs2-undo", |r| r.stored(&stored::GFS2_UNDO)),
];

/// Runs the selected scenarios and returns whether none failed.
pub(super) fn run(selection: &Selection) -> anyhow::Result<bool> {
    let tables = match selection.old.as_deref().map(Version::of).transpose()? {
        Some(Version::V0_1) => vec![SINCE_0_1, ONLY_0_1, OBSOLETE],
        Some(Version::V0_2) => vec![SINCE_0_1, SINCE_0_2, OBSOLETE],
        Some(Version::V0_3) => vec![SINCE_0_1, SINCE_0_2, SINCE_0_3, PREVIOUS],
        None => vec![SINCE_0_1, ONLY_0_1, SINCE_0_2, SINCE_0_3, PREVIOUS, OBSOLETE],
    };
    scenario::run(tables.into_iter().flatten(), selection, || Release::new(selection))
}
