//! What programs may rely on with each kind of volume: during outages, at boot, under quota, and as ordinary users. The
//! checks are Python functions in `semantics/`, which run on one server that has all bricks and mounts.

use fixtures::container_pool::Implementation::{GlusterFs, Lockstep};

use super::sharding::run_on_one_server;
use crate::scenario::{Need, Scenario};
use crate::suites::gluster_servers::{GlusterContext, cases};

const NEEDS: &[Need] = &[Need::All(cases::NEEDS)];

const CHECKS: &str = concat!(
    include_str!("mounting/prelude.py"),
    include_str!("sharding/stage.py"),
    include_str!("semantics/volumes.py"),
    include_str!("semantics/outages.py"),
    include_str!("semantics/boot.py"),
    include_str!("semantics/users.py"),
    include_str!("semantics/quota.py"),
    include_str!("semantics/file_handles.py"),
    "globals()[sys.argv[1].removesuffix('-on-theirs').replace('-', '_')]()"
);

macro_rules! checks {
    ($(($name:literal, $servers:expr),)*) => {
        &[$(Scenario { name: $name, quick: false, needs: NEEDS, run: |_| run_on_one_server(CHECKS, $servers, $name) },)*]
    };
}

pub const SCENARIOS: &[Scenario<GlusterContext>] = checks![
    ("outage-creates", Lockstep),
    ("outage-creates-on-theirs", GlusterFs),
    ("outage-creates-like-the-original", GlusterFs),
    ("outage-directories", Lockstep),
    ("outage-listings", Lockstep),
    ("outage-listings-on-theirs", GlusterFs),
    ("listings-outlast-bricks", Lockstep),
    ("listings-seek-back-after-removals", Lockstep),
    ("mount-waits-at-boot", Lockstep),
    ("mount-waits-at-boot-on-theirs", GlusterFs),
    ("groups-across-pid-namespaces", Lockstep),
    ("groups-across-pid-namespaces-on-theirs", GlusterFs),
    ("users-set-id-bits", Lockstep),
    ("users-permissions", Lockstep),
    ("users-times", Lockstep),
    ("removed-open-directories", Lockstep),
    ("removed-open-directories-on-theirs", GlusterFs),
    ("quota-counts-shards", Lockstep),
    ("quota-allows-write-behind", Lockstep),
    ("writers-take-turns", Lockstep),
    ("file-handles-outlast-mounts", Lockstep),
    ("file-handles-outlast-outages", Lockstep),
    ("file-handles-stay-in-a-subdirectory", Lockstep),
];
