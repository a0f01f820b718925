//! The support classes of the other files in glusterd's working directory. Lockstep modifies only those
//! of quota, snapshots and geo-replication.

use support::Risk::Degraded;
use support::Support::{self, Implemented, NoEffect, Unsupported};

use crate::findings::{Component, Finding};
use crate::options::class;

/// A kind of auxiliary file in glusterd's working directory (/var/lib/glusterd), such as a hook script.
#[derive(Clone, Copy, Debug)]
pub struct Companion {
    /// A glob pattern that matches files of this kind, relative to glusterd's working directory.
    pub pattern: &'static str,
    /// How far Lockstep supports the GlusterFS feature that this kind of auxiliary file, such as a hook
    /// script, configures.
    pub support: Support,
    /// Tells from the content of a file whether it enables a feature rather than merely being installed.
    is_in_use: fn(text: &str) -> bool,
}

const fn present(pattern: &'static str, support: Support) -> Companion {
    Companion { pattern, support, is_in_use: |_| true }
}

/// All known kinds of auxiliary files in glusterd's working directory, such as hook scripts.
pub const COMPANIONS: &[Companion] = &[
    present("secure-access", Implemented),
    present("snaps/*/info", Implemented),
    Companion {
        pattern: "snaps/*/*/info",
        support: class::ZFS,
        is_in_use: |text| text.contains("snap_plugin=zfs"),
    },
    Companion {
        pattern: "snaps/missed_snaps_list",
        support: Unsupported(
            Degraded,
            "GlusterFS must first make up for the snapshot commands that a server has missed",
        ),
        is_in_use: |text| text.lines().any(|line| line.ends_with(":1")),
    },
    present("geo-replication/*/gsyncd.conf", Implemented),
    present("glusterfind/*/*/status", class::CHANGELOG),
    present("hooks/1/*/*/S*", Implemented),
    Companion {
        pattern: "events/webhooks.json",
        support: Unsupported(Degraded, "Lockstep sends no events to glustereventsd"),
        is_in_use: |text| text.contains("://"),
    },
    present("groups/*", Implemented),
    present("vols/*/quota.conf", Implemented),
    present("vols/*/quota.cksum", Implemented),
    present("vols/*/snapd.info", NoEffect("the snapshot daemon gets a free port at each start")),
    present("vols/*/marker.tstamp", class::FOR_CHANGELOG),
    present("vols/*/cksum", NoEffect("GlusterFS computes it again when it starts")),
];

impl Companion {
    /// The kinds of auxiliary files that can enable a feature that Lockstep does not support.
    pub fn unsupported() -> impl Iterator<Item = &'static Self> {
        COMPANIONS.iter().filter(|kind| matches!(kind.support, Unsupported(..)))
    }

    /// Reports an unsupported setting if the file with this path and content enables a feature that Lockstep
    /// lacks. `path` is relative to glusterd's working directory.
    pub fn check(&self, path: &str, text: &str) -> Option<Finding> {
        let setting = self.support.check(path).filter(|_| (self.is_in_use)(text))?;
        Some(Finding { setting, component: Component::Management })
    }
}
