//! The support classes of the other files in glusterd's working directory. Lockstep modifies only those
//! of quota.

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
    /// Tells from the name and content of an auxiliary file of glusterd, such as a hook script, whether it
    /// actually enables a feature rather than merely being installed.
    is_in_use: fn(name: &str, text: &str) -> bool,
}

const fn present(pattern: &'static str, support: Support) -> Companion {
    Companion { pattern, support, is_in_use: |_, _| true }
}

/// All known kinds of auxiliary files in glusterd's working directory, such as hook scripts.
pub const COMPANIONS: &[Companion] = &[
    present("secure-access", Implemented),
    present("snaps/*/info", class::SNAPSHOTS),
    // Only degraded here: the session's keys in the volume's `info` are what blocks the volume.
    present("geo-replication/*/gsyncd.conf", Unsupported(Degraded, "Lockstep has no geo-replication")),
    present("glusterfind/*/*/status", class::CHANGELOG),
    Companion {
        pattern: "hooks/1/*/*/S*",
        support: Unsupported(Degraded, "Lockstep does not run glusterd's hook scripts"),
        is_in_use: is_site_hook,
    },
    Companion {
        pattern: "events/webhooks.json",
        support: Unsupported(Degraded, "Lockstep sends no events to glustereventsd"),
        is_in_use: |_, text| text.contains("://"),
    },
    present("groups/*", Implemented),
    present("vols/*/quota.conf", Implemented),
    present("vols/*/quota.cksum", Implemented),
    present("vols/*/snapd.info", class::FOR_SNAPSHOTS),
    present("vols/*/marker.tstamp", class::FOR_CHANGELOG),
    present("vols/*/cksum", NoEffect("GlusterFS computes it again when it starts")),
];

/// The hook scripts that GlusterFS's packages install. Most of them act only on volume options, whose support
/// is checked separately.
const PACKAGED_HOOKS: [&str; 11] = [
    "S10selinux-del-fcontext",
    "S10selinux-label-brick",
    "S13create-subdir-mounts",
    "S28Quota-enable-root-xattr-heal",
    "S30samba-set",
    "S30samba-start",
    "S30samba-stop",
    "S31ganesha-start",
    "S32gluster_enable_shared_storage",
    "S56glusterd-geo-rep-create-post",
    "S57glusterfind-delete-post",
];

/// Whether an administrator added or configured this hook script, as opposed to a GlusterFS package.
fn is_site_hook(name: &str, text: &str) -> bool {
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    match stem {
        // GlusterFS skips these too.
        _ if ["rpmsave", "rpmnew"].contains(&extension) => false,
        // These hooks do nothing until the name of CTDB's lock volume is edited into them.
        "S29CTDBsetup" | "S29CTDB-teardown" => !text.contains("META=\"all\""),
        _ => !PACKAGED_HOOKS.contains(&stem),
    }
}

impl Companion {
    /// The kinds of auxiliary files that can enable a feature that Lockstep does not support.
    pub fn unsupported() -> impl Iterator<Item = &'static Self> {
        COMPANIONS.iter().filter(|kind| matches!(kind.support, Unsupported(..)))
    }

    /// Reports an unsupported setting if the file with this path and content enables a feature that Lockstep
    /// lacks. `path` is relative to glusterd's working directory.
    pub fn check(&self, path: &str, text: &str) -> Option<Finding> {
        let name: &str = path.rsplit('/').next().unwrap_or(path);
        let setting = self.support.check(path).filter(|_| (self.is_in_use)(name, text))?;
        Some(Finding { setting, component: Component::Management })
    }
}
