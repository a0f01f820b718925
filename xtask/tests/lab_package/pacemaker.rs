//! Debian's Corosync, Pacemaker, pcs and resource agents, configured as their own guides say, on Lockstep's DRBD, lock
//! manager and GFS2. No resource and no handler names Lockstep.

use fixtures::CloudApi;
use fixtures::Server;
use fixtures::mirror;

use crate::site::{Checks, EXAMPLES, INSTALL, Site, records};

const SINGLE_PRIMARY: &str = "disk { fencing resource-only; }";

const DUAL_PRIMARY: &str = "net { allow-two-primaries yes; } disk { fencing resource-and-stonith; }";

/// "Clusters from Scratch", chapter "Replicate Storage Using DRBD".
const FAILOVER: &str = "
    resource create data ocf:linbit:drbd drbd_resource=r0 op monitor interval=2s role=Promoted monitor interval=3s role=Unpromoted
    resource promotable data promoted-max=1 promoted-node-max=1 clone-max=2 clone-node-max=1 notify=true
    resource create fs ocf:heartbeat:Filesystem device=/dev/drbd0 directory=/srv/shared fstype=gfs2 op monitor interval=2s
    constraint colocation add fs with Promoted data-clone
    constraint order promote data-clone then start fs";

/// The same guide's chapter "Convert Storage to Active/Active", with the settings of Red Hat's guide to GFS2.
const ACTIVE_ACTIVE: &str = "
    property set no-quorum-policy=freeze
    resource create dlm ocf:pacemaker:controld op monitor interval=2s on-fail=fence clone interleave=true ordered=true
    resource create data ocf:linbit:drbd drbd_resource=r0 op monitor interval=2s role=Promoted monitor interval=3s role=Unpromoted
    resource promotable data promoted-max=2 promoted-node-max=1 clone-max=2 clone-node-max=1 notify=true interleave=true
    resource create fs ocf:heartbeat:Filesystem device=/dev/drbd0 directory=/srv/shared fstype=gfs2 options=noatime op monitor interval=2s on-fail=fence clone interleave=true
    constraint colocation add fs-clone with Promoted data-clone
    constraint order promote data-clone then start fs-clone
    constraint colocation add fs-clone with dlm-clone
    constraint order dlm-clone then fs-clone";

const IS_MOUNTED: &str = "crm_mon -1r; grep '/srv/shared fuseblk.gfs2' /proc/mounts";

const IS_PEER_BANNED: &str = "cibadmin --query --scope constraints | grep drbd-fence-by-handler";

const KILL_DRBD_WORKER: &str = "kill -9 $(pgrep -f '[d]rbd worker')";

const HANDLERS: &str = r#"handlers {
    fence-peer "/usr/lib/drbd/crm-fence-peer.sh";
    after-resync-target "/usr/lib/drbd/crm-unfence-peer.sh";
}"#;

struct Cluster {
    /// Declared before `site` so that it is dropped first: dropping the lab checks for leftover processes.
    _cloud: CloudApi,
    site: Site,
}

impl Cluster {
    /// Starts two nodes that can fence each other, with a mirror that holds an empty GFS2, and loads `resources`.
    fn up(test: &str, drbd_options: &str, mkfs_options: &str, resources: &str) -> Self {
        let site = Site::boot(test, &["alpha", "bravo"], &["xvdb"]);
        let cluster = Self { _cloud: site.lab().cloud(), site };
        let site = &cluster.site;
        let alpha = cluster.site.server("alpha");
        let hosts = [("alpha", "10.0.0.2"), ("bravo", "10.0.0.3")];
        let resource = mirror::resource(0, "/dev/xvdb", hosts, &format!("{drbd_options}\n{HANDLERS}"));
        let save_resource = mirror::save_script(0, &resource);
        site.all(&format!(
            "{INSTALL}; cp -r {EXAMPLES}/gfs2/etc/{{hosts,corosync}} /etc; mkdir /srv/shared
            rm -f /var/lib/pacemaker/cib/* /etc/corosync/authkey; (umask 077; seq 100 > /etc/corosync/authkey)
            ln -sf /usr/bin/lockstep /usr/sbin/fence_openstack
            {save_resource}
            lockstep links enable drbd gfs2 dlm"
        ));
        site.create_mirrors();
        alpha.run(&format!(
            "drbdadm primary r0; mkfs.gfs2 -O -K -J 8 {mkfs_options} /dev/drbd0; drbdadm secondary r0"
        ));
        site.all("drbdadm down r0; systemctl start pacemaker");
        alpha.wait("crm_mon -1 | grep 'Online: . alpha bravo'");
        let commands =
            String::from_iter(resources.trim().lines().map(|line| format!("pcs -f /root/cib {line}\n")));
        alpha.run(&format!(
            "pcs cluster cib /root/cib
            pcs -f /root/cib stonith create cloud fence_openstack auth_url=http://127.0.0.1:5000/v3 username=lab password=lab \
                pcmk_host_list='alpha bravo'
            pcs -f /root/cib property set stonith-action=off
            {commands}
            pcs cluster cib-push /root/cib --config"
        ));
        cluster
    }

    fn power_on(&self, name: &'static str) {
        self.site.lab().fault(&["power-on", name]);
        self.site.server(name).wait("systemctl start pacemaker");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for name in ["alpha", "bravo"] {
            let state =
                "crm_mon -1rf; cat /run/lockstep/proc/drbd; journalctl --lines 150 --output short-precise";
            eprintln!("--- {name}\n{}", self.site.lab().ssh(name, state).text());
        }
    }
}

/// Asserts that no action has failed, that no node was fenced or banned, and that the mirror is in sync.
#[track_caller]
fn assert_undisturbed(server: &Server<'_>) {
    server.await_mirrors();
    server.run("crm_resource --wait");
    let status = server.run("crm_mon -1rf --include=fencing; cibadmin --query --scope constraints");
    assert!(
        !["Failed", "fail-count", "Fencing History", "drbd-fence"].iter().any(|bad| status.contains(bad)),
        "{status}"
    );
}

#[test]
fn linbits_agent_and_handlers_fail_a_file_system_over() {
    if !fixtures::can_run("linbits_agent_and_handlers_fail_a_file_system_over") {
        return;
    }
    let resources = format!("{FAILOVER}\nconstraint location fs prefers alpha=50");
    let cluster = Cluster::up("pcmk-failover", SINGLE_PRIMARY, "-p lock_nolock", &resources);
    let alpha = cluster.site.server("alpha");
    let bravo = cluster.site.server("bravo");
    alpha.wait(IS_MOUNTED);
    alpha.run("pcs constraint location remove location-fs-alpha-50");
    alpha.start_writers("shared");

    alpha.says(0, INSTALL, &["\nupgraded: DRBD", "\nupgraded: GFS2"]);
    alpha.await_mirrors();
    bravo.says(0, INSTALL, &["\nupgraded: DRBD"]);
    bravo.await_mirrors();
    alpha.run(KILL_DRBD_WORKER);
    alpha.writers_progress("shared");
    assert_undisturbed(&alpha);

    let acknowledged = records(alpha, "shared").reports(&[alpha]);
    cluster.site.lab().fault(&["power-cut", "alpha"]);
    bravo.wait(IS_MOUNTED);
    bravo.run(&format!("{IS_PEER_BANNED}; stonith_admin --history alpha | grep successful"));
    records(alpha, "shared").assert_synced(&acknowledged, bravo);

    cluster.power_on("alpha");
    bravo.await_mirrors();
    bravo.wait(&format!("! {IS_PEER_BANNED}"));
    // The agent has to end the writer before it can unmount.
    bravo.start_writers("shared");
    bravo.run("pcs node standby bravo");
    alpha.wait(IS_MOUNTED);
    let on_bravo = records(bravo, "shared");
    on_bravo.assert_written(&on_bravo.reports(&[bravo]), alpha);
}

#[test]
fn gfs2_on_two_primaries_survives_restarts_and_a_power_cut() {
    if !fixtures::can_run("gfs2_on_two_primaries_survives_restarts_and_a_power_cut") {
        return;
    }
    let cluster = Cluster::up("pcmk-shared", DUAL_PRIMARY, "-j 2 -t shared:data", ACTIVE_ACTIVE);
    let alpha = cluster.site.server("alpha");
    let bravo = cluster.site.server("bravo");
    for server in [&alpha, &bravo] {
        server.wait(IS_MOUNTED);
        server.start_writers("shared");
    }
    alpha.says(1, "lockstep links disable dlm", &["dlm_controld is running"]);

    bravo.run(KILL_DRBD_WORKER);
    bravo.writers_progress("shared");
    assert_undisturbed(&bravo);
    alpha.says(0, INSTALL, &["\nupgraded: DRBD", "not upgraded: dlm_controld"]);
    for server in [&alpha, &bravo] {
        server.writers_progress("shared");
    }
    assert_undisturbed(&alpha);

    // One node leaves, gives the names back, takes them again and returns, while the other one writes.
    alpha.run("pcs node standby alpha --wait=80");
    alpha.run("lockstep links disable drbd gfs2 dlm; test -z \"$(dpkg --verify pacemaker-resource-agents resource-agents | grep /ocf/)\"");
    alpha.run("lockstep links enable drbd gfs2 dlm; pcs node unstandby alpha");
    alpha.wait(IS_MOUNTED);
    alpha.nothing_is_lost("shared");
    bravo.writers_progress("shared");
    assert_undisturbed(&alpha);

    alpha.start_writers("shared");
    let acknowledged = records(bravo, "shared").reports(&[bravo]);
    cluster.site.lab().fault(&["power-cut", "bravo"]);
    alpha.wait(&format!("{IS_PEER_BANNED}; stonith_admin --history bravo | grep successful"));
    alpha.writers_progress("shared");
    records(bravo, "shared").assert_synced(&acknowledged, alpha);

    cluster.power_on("bravo");
    bravo.wait(IS_MOUNTED);
    bravo.start_writers("shared");
    alpha.writers_progress("shared");
    alpha.run("pcs resource ban fs-clone alpha --wait=80");
    alpha.says(1, "mkfs.gfs2 -O -p lock_nolock /dev/drbd0", &["shared:data is mounted in the cluster"]);
    alpha.run("pcs resource disable fs-clone --wait=80");
    alpha.run("$(dpkg-divert --truename /usr/sbin/fsck.gfs2) -n /dev/drbd0");
}

#[test]
fn our_dlm_stonith_has_pacemaker_fence_a_node_once() {
    if !fixtures::can_run("our_dlm_stonith_has_pacemaker_fence_a_node_once") {
        return;
    }
    let resources = "resource create dlm ocf:pacemaker:controld args='-s 0 -j 0' clone";
    let cluster = Cluster::up("pcmk-stonith", SINGLE_PRIMARY, "-p lock_nolock", resources);
    let alpha = cluster.site.server("alpha");
    let bravo = cluster.site.server("bravo");
    // Without the dlm package's agent, the lock manager runs its own.
    cluster.site.all("rm /usr/sbin/dlm_stonith");
    for server in [&alpha, &bravo] {
        server.wait("lockstep dlm_tool status");
        server.run("lockstep dlm_tool join test");
    }
    let before = alpha.run("date +%s");
    let fencings = || alpha.run("stonith_admin --history bravo --verbose | grep -c successful || true");

    // Pacemaker has no reason of its own to fence this node.
    alpha.run("lockstep dlm_stonith -n 2");
    alpha.wait("lockstep dlm_tool dump | grep 'node 1 reports that node 2 is fenced'");
    alpha.wait("lockstep dlm_tool ls test | grep '^members *1 $'");
    alpha.run("stonith_admin --history bravo --verbose | grep 'stonith-api.*successful\\|successful.*stonith-api'; crm_resource --wait");
    let count = fencings();
    alpha.run(&format!("printf 'node=2\\nfail_time={}\\n' | lockstep dlm_stonith", before.trim()));
    assert_eq!(fencings(), count, "the node was fenced again");
}
