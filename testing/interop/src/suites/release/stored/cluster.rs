//! A cluster's stored state: the CIB, and the membership views of its nodes and its witness.

use std::path::Path;

use fixtures::{Server, Site};

use super::super::cluster::{self, SERVERS};
use super::{Kind, RECORDED, assert_recorded, crash, record};

const PATHS: &str = "etc/corosync var/lib/corosync var/lib/pacemaker";

/// An upgrade test fixture: a cluster of two nodes and a witness, after several changes of membership and
/// configuration.
pub const CLUSTER: Kind = Kind { name: "cluster", servers: SERVERS, paths: PATHS, write, check };

/// An upgrade test fixture: a cluster whose CIB has settings that the old release accepted without effect.
pub const CIB_UNSUPPORTED: Kind = Kind {
    name: "cib-unsupported",
    servers: SERVERS,
    paths: PATHS,
    write: write_unsupported,
    check: check_unsupported,
};

pub const SLEEP: &str = "ocf:lockstep:anything params binfile=/bin/sleep";

pub const CONFIGURATION: &str = "cibadmin -Q | sed -n '/<configuration>/,/<.configuration>/p'";

/// A sed script that makes the same corrections as Lockstep makes when it reads a CIB written by release
/// 0432d6f. That release's CIB violated Pacemaker's schema.
const CORRECTIONS: &str = r#"s/id="2-instance_attributes/id="nodes-2/
    /<rsc_order /s/ score="INFINITY"\(.*\)\/>/\1 kind="Mandatory"\/>/"#;

/// A sed script that swaps two settings of the fixture, which have been implemented since, for unsupported ones.
/// Release 0432d6f stored any of the four unchanged.
const STILL_UNSUPPORTED: &str = r#"s/on-fail="standby"/on-fail="restart-container"/
    s/name="multiple-active" value="block"/name="isolation" value="true"/"#;

/// The highest cluster membership sequence number that this lab server has stored on disk.
fn last_view(server: Server<'_>) -> u64 {
    let file = if server.name() == "w" { "witness" } else { "node" };
    let number = server.run(&format!(
        "tail -n +2 /var/lib/corosync/lockstep-{file} | cut -d ' ' -f 1 | sort -n | tail -n 1"
    ));
    number.trim().parse().expect("a view's number")
}

/// Waits until exactly these test services run on a cluster node. Each service is a `sleep` process,
/// identified by its argument.
#[track_caller]
pub fn await_services(node: Server<'_>, services: &str) {
    node.wait_for(
        "echo \"[$(ps -C sleep -o args= | cut -d ' ' -f 2 | sort | xargs)]\"",
        &[&format!("[{services}]")],
    );
}

fn write(site: &Site, _old: &Path) {
    let a = site.server("a");
    let b = site.server("b");
    cluster::configure(site);
    cluster::start_all(site);
    a.run(&format!(
        "crm -w configure << END
primitive first {SLEEP} cmdline_options=1d op monitor interval=5s timeout=30s
primitive second {SLEEP} cmdline_options=2d
primitive moved {SLEEP} cmdline_options=3d
primitive stopped {SLEEP} cmdline_options=4d
primitive everywhere {SLEEP} cmdline_options=5d
group pair first second
clone all everywhere meta interleave=true
location pair-on-b pair 100: b
order all-first inf: all pair
property no-quorum-policy=stop
rsc_defaults resource-stickiness=0
END
        crm -w resource move moved a; crm -w resource stop stopped; crm -w node standby b; crm -w node online b"
    ));
    // Raise the view number, so that a cluster that lost its stored views would be detected by a lower one.
    for _ in 0..3 {
        b.run("pkill -f '^lockstep cluster daemon'");
        b.wait("test $(pgrep -cf '^lockstep cluster daemon') = 0");
        cluster::start(b);
        cluster::await_members(site);
    }
    record(a, "configuration", CONFIGURATION);
    crash(site);
}

fn check(site: &Site) {
    let a = site.server("a");
    let b = site.server("b");
    let stored = site.servers().map(last_view).max().expect("three servers");
    assert!(stored >= 6, "the stored views end at {stored}");
    cluster::start_all(site);
    await_services(a, "3d 5d");
    await_services(b, "1d 2d 5d");
    a.run(&format!("sed -i '{CORRECTIONS}' {RECORDED}/configuration"));
    assert_recorded(a, "configuration", CONFIGURATION);
    assert!(last_view(a) > stored && last_view(b) > stored, "view numbers are used again");

    // Without the witness's vote, `b` would lose quorum when `a` leaves.
    b.run("crm -w resource clear moved; crm -w resource start stopped");
    a.run("pkill -f '^lockstep cluster daemon'");
    await_services(b, "1d 2d 3d 4d 5d");
    assert!(last_view(site.server("w")) > stored, "the witness has not voted");
}

fn write_unsupported(site: &Site, _old: &Path) {
    let a = site.server("a");
    cluster::configure(site);
    cluster::start_all(site);
    a.run(&format!(
        "crm -w configure << END
primitive plain {SLEEP} cmdline_options=1d
primitive guarded {SLEEP} cmdline_options=2d op monitor interval=5s on-fail=standby
primitive held {SLEEP} cmdline_options=3d meta multiple-active=block
location held-on-a held 100: a
location plain-on-a plain 100: a
location guarded-on-a guarded 100: a
END"
    ));
    record(a, "configuration", CONFIGURATION);
    crash(site);
}

fn check_unsupported(site: &Site) {
    let a = site.server("a");
    let b = site.server("b");
    for node in [a, b] {
        node.run(&format!("sed -i '{STILL_UNSUPPORTED}' /var/lib/pacemaker/cib/cib.xml"));
    }
    a.run(&format!("sed -i '{STILL_UNSUPPORTED}' {RECORDED}/configuration"));
    cluster::start_all(site);
    // Ignoring `on-fail` is safe enough to run the resource. Ignoring `isolation` is not.
    await_services(a, "1d 2d");
    assert_recorded(a, "configuration", CONFIGURATION);
    a.wait_for("lockstep status || test $? -le 2", &["on-fail", "isolation"]);
    b.run("crm -w node standby a");
    await_services(b, "1d 2d");
    b.run(
        "crm -w configure property maintenance-mode=true; crm -w configure property maintenance-mode=false",
    );

    b.run("crm configure show guarded held | sed 's/ on-fail=restart-container//; s/isolation=true/multiple-active=block/' > /root/repaired");
    b.run("crm -w configure load update /root/repaired; crm configure verify; crm -w node online a");
    await_services(a, "1d 2d 3d");
    // The exit status also reflects unrelated warnings, so the text decides.
    a.wait("{ lockstep status > /root/status || test -s /root/status; } && grep -qi cluster /root/status && ! grep -e on-fail -e isolation /root/status");
}
