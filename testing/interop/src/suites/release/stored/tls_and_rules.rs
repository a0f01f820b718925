//! A cluster with what release 0.2.0 has added: node certificates and their authority, the web console's
//! password, and a CIB with templates, tags, rules, resource sets and a fencing topology.

use std::path::Path;

use fixtures::Site;

use super::super::cluster::{self, SERVERS};
use super::super::drbd::PAIR;
use super::cluster::{CONFIGURATION, SLEEP, await_services};
use super::{Kind, assert_recorded, crash, record};

/// An upgrade test fixture: a cluster that requires TLS, and whose placement depends on rules.
pub const TLS_AND_RULES: Kind = Kind {
    name: "tls-and-rules",
    servers: SERVERS,
    paths: "etc/corosync etc/lockstep root/tls var/lib/corosync var/lib/pacemaker",
    write,
    check,
};

const PASSWORD: &str = "password-of-the-fixture";

fn write(site: &Site, _old: &Path) {
    let a = site.server("a");
    // The longest validity, because the fixture expires with its certificates.
    a.run("lockstep tls create --days 7300 /root/tls a b");
    PAIR.iter().for_each(|name| site.server(name).install_issued_certificate(a));
    cluster::configure(site);
    cluster::start_all(site);
    PAIR.iter().for_each(|name| site.server(name).wait("lockstep tls require"));
    a.run(&format!("echo {PASSWORD} | lockstep web --set-password"));
    a.run(&format!(
        r"crm -w configure << 'END'
node 1: a attributes site=east utilization cpu=1
node 2: b attributes site=west utilization cpu=4
rsc_template sleeper {SLEEP} op monitor interval=5s
primitive eastern @sleeper params cmdline_options=1d
primitive western @sleeper params 2: rule #uname eq b cmdline_options=2d params 1: cmdline_options=9d
primitive heavy @sleeper params cmdline_options=3d utilization cpu=2
primitive plug stonith:fence_dummy params pcmk_host_list=a meta target-role=Stopped
tag pinned: western
location in-the-east eastern rule -inf: site ne east
location in-the-west pinned rule -inf: site ne west or date lt 2000-01-01
order in-turn Mandatory: ( eastern western ) heavy
fencing_topology a: plug
property placement-strategy=utilization
END"
    ));
    record(a, "configuration", CONFIGURATION);
    crash(site);
}

fn check(site: &Site) {
    let a = site.server("a");
    let b = site.server("b");
    cluster::start_all(site);
    await_services(a, "1d");
    await_services(b, "2d 3d");
    assert_recorded(a, "configuration", CONFIGURATION);
    a.wait_for("lockstep tls status", &["mode: required", "cluster lab: TLS to b"]);
    // `install` refuses a certificate of another authority than the installed one.
    b.install_certificate(a);

    a.run("setsid lockstep web --password-file /etc/lockstep/web-password < /dev/null > /var/log/web 2>&1 &");
    a.wait(&format!("curl --silent --show-error --fail --data {PASSWORD} http://localhost:9955/session"));
}
