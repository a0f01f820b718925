//! The faults that a [`Site`] must survive, each with its repair.

use fixtures::cluster;

use super::Site;

/// A fault that the failover test injects into the active or the passive web server, together with the
/// function that repairs it.
pub struct Fault {
    /// The name by which the fault is reported and selected.
    pub name: &'static str,
    /// Injects the fault. Its arguments are the test fixture and the names of the active and the passive
    /// server.
    pub(super) inject: fn(&Site, &str, &str),
    /// Repairs the fault. Its arguments are the test fixture and the names of the active and the passive
    /// server at the time of the fault.
    pub(super) repair: fn(&Site, &str, &str),
}

const fn fault(name: &'static str, inject: fn(&Site, &str, &str), repair: fn(&Site, &str, &str)) -> Fault {
    Fault { name, inject, repair }
}

/// A repair function that does nothing, for faults that the cluster recovers from by itself.
const NO_REPAIR: fn(&Site, &str, &str) = |_, _, _| {};

const HEAL_ALL: fn(&Site, &str, &str) = |site, _, _| site.fault(&["heal", "--all"]);

/// All faults that the failover test injects, and that its clustered web site must survive.
pub const FAULTS: &[Fault] = &[
    fault(
        "power-cut",
        |site, active, _| site.fault(&["power-cut", active]),
        |site, active, _| site.boot(active),
    ),
    fault(
        "killed-server",
        |site, active, _| site.fault(&["kill", active]),
        |site, active, _| site.boot(active),
    ),
    fault("partition", |site, active, other| site.fault(&["partition", active, other]), HEAL_ALL),
    fault(
        "cables-pulled",
        |site, active, _| site.fault(&["link-down", active]),
        |site, active, _| site.fault(&["link-up", active]),
    ),
    fault(
        "hung-server",
        |site, active, _| site.fault(&["pause", active]),
        |site, active, _| {
            site.fault(&["resume", active]);
            // The resumed server still has the address. Its ARP requests would make neighbours treat it as
            // the owner again.
            site.inside(active, "ip neigh flush dev eth0");
        },
    ),
    fault(
        "hung-disk",
        |site, active, _| site.fault(&["volume", active, "hang"]),
        |site, active, _| {
            site.fault(&["heal", "--all"]);
            site.inside(active, "drbdadm attach r0 || drbdadm adjust r0");
        },
    ),
    fault(
        "mirror-killed",
        |site, active, _| site.inside(active, "pkill -KILL -f '[d]rbd daemon'"),
        NO_REPAIR,
    ),
    fault("web-server-killed", |site, active, _| site.inside(active, "pkill -KILL nginx"), NO_REPAIR),
    fault(
        "address-gone",
        |site, active, _| site.inside(active, "ip addr del 172.16.16.99/24 dev eth0"),
        NO_REPAIR,
    ),
    fault(
        "cluster-daemon-killed",
        |site, active, _| site.inside(active, "pkill -KILL -f '[c]luster daemon'"),
        |site, active, _| cluster::daemon(&site.pair.lab, active, "cluster daemon"),
    ),
    fault(
        "leaves-in-order",
        |site, active, _| site.inside(active, "pkill -TERM -f '[c]luster daemon'"),
        |site, active, _| cluster::daemon(&site.pair.lab, active, "cluster daemon"),
    ),
    fault(
        "standby",
        |site, active, _| site.inside(active, "crm node standby"),
        |site, active, _| site.inside(active, "crm node online"),
    ),
    fault(
        "other-power-cut",
        |site, _, other| site.fault(&["power-cut", other]),
        |site, _, other| site.boot(other),
    ),
    fault(
        "other-hung",
        |site, _, other| site.fault(&["pause", other]),
        |site, _, other| site.fault(&["resume", other]),
    ),
    fault(
        "other-cables-pulled",
        |site, _, other| site.fault(&["link-down", other]),
        |site, _, other| site.fault(&["link-up", other]),
    ),
    fault(
        "other-mirror-killed",
        |site, _, other| site.inside(other, "pkill -KILL -f '[d]rbd daemon'"),
        NO_REPAIR,
    ),
    fault(
        "witness-killed",
        |site, _, _| site.inside("w", "pkill -KILL -f '[l]ockstep witness'"),
        |site, _, _| {
            cluster::daemon(&site.pair.lab, "w", "witness");
        },
    ),
    fault("frames-are-lost", |site, active, _| site.fault(&["loss", active, "2"]), HEAL_ALL),
    fault("late-frames", |site, active, _| site.fault(&["delay", active, "5"]), HEAL_ALL),
    fault("clock-jumps", |site, active, _| site.fault(&["clock", active, "+1h"]), HEAL_ALL),
];
