//! Pacemaker's tools, and Debian's unmodified pcs and crmsh, against Lockstep's cluster manager.

use std::path::Path;
use std::time::Duration;

use fixtures::pair::{NODES, Pair, PairOptions, SERVERS, quick_resource};
use fixtures::{can_run, cluster};

const AGENTS: &str = "/usr/lib/ocf/resource.d/pacemaker/Dummy";
const WEB_SITE: [&str; 2] = ["/usr/sbin/apache2", "/usr/lib/ocf/resource.d/linbit/drbd"];

/// Starts a cluster of two nodes, unless a file that the test needs is missing.
fn start(test: &'static str, needs: &[&str]) -> Option<Pair> {
    if let Some(missing) = needs.iter().chain([&AGENTS]).find(|path| !Path::new(path).exists()) {
        eprintln!("skip {test}: no {missing}");
        return None;
    }
    let pair = can_run(test).then(|| Pair::bare(PairOptions::small(test)))?;
    // The token is long, because pcs keeps a small machine busy.
    cluster::configure(&pair.lab, &NODES, None, 5000);
    for server in SERVERS {
        pair.lab.inside(server, include_str!("front_ends/prepare.sh"));
        cluster::daemon(&pair.lab, server, "cluster daemon");
    }
    pair.lab.wait_until(Duration::from_secs(60), "drbd0", "crm_mon -1 | grep 'Online: . drbd0 drbd1 '");
    Some(pair)
}

/// Puts a page on a DRBD resource, and leaves the resource down.
fn write_web_site(pair: &Pair) {
    pair.mirror(&quick_resource().replace("timeout 20; ping-int 1; ping-timeout 5; ", ""));
    pair.lab.inside(
        "drbd0",
        "mkfs.ext4 -q /dev/drbd0 && mount /dev/drbd0 /mnt && echo 'My Test Site - DRBD' > /mnt/index.html && umount /mnt",
    );
    SERVERS.iter().for_each(|server| drop(pair.lab.inside(server, "drbdadm down r0")));
}

fn run(pair: &Pair, script: &str) {
    let checks = include_str!("front_ends/checks.sh");
    pair.lab.inside("drbd0", &format!("cat > /root/script <<'END_OF_SCRIPT'\n{checks}{script}END_OF_SCRIPT"));
    pair.lab.inside("drbd0", "cd /root && bash script");
}

#[test]
fn the_tools_serve_agents_on_all_nodes_at_once() {
    let Some(pair) = start("tools", &[]) else { return };
    run(&pair, include_str!("front_ends/tools.sh"));
    let burst = "seq 8 | xargs -P 8 -I N crm_attribute -l forever -n burst-N -v 1";
    std::thread::scope(|scope| {
        for server in SERVERS {
            scope.spawn(|| pair.lab.inside(server, burst));
        }
    });
    assert_eq!(pair.lab.inside("drbd1", "cibadmin -Q -o nodes").matches("name=\"burst-").count(), 16);
}

#[test]
fn pcs_builds_the_web_site_of_clusters_from_scratch() {
    let Some(pair) = start("pcs-site", &[&WEB_SITE[..], &["/usr/sbin/pcs"]].concat()) else { return };
    write_web_site(&pair);
    run(&pair, include_str!("front_ends/pcs.sh"));
}

#[test]
fn pcs_administers_the_cluster() {
    let Some(pair) = start("pcs", &["/usr/sbin/pcs"]) else { return };
    run(&pair, include_str!("front_ends/pcs_daily.sh"));
}

#[test]
fn crmsh_builds_the_web_site_and_administers_the_cluster() {
    let Some(pair) = start("crmsh", &[&WEB_SITE[..], &["/usr/sbin/crm"]].concat()) else { return };
    write_web_site(&pair);
    run(&pair, include_str!("front_ends/crmsh.sh"));
}
