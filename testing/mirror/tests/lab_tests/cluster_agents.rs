//! Agents that were written for Pacemaker run unchanged.

use std::path::Path;
use std::time::Duration;

use fixtures::pair::{Pair, PairOptions, SERVERS, quick_resource};
use fixtures::{TestLab, can_run, cluster};

const TIMEOUT: Duration = Duration::from_secs(90);

const NODES: [(&str, &str); 2] = [("a", "10.1.0.2"), ("b", "10.1.0.3")];

const AGENTS: &str = "/usr/lib/ocf/resource.d";

fn can_run_with(test: &str, files: &[&str]) -> bool {
    let missing = files.iter().find(|file| !Path::new(AGENTS).join(file).exists());
    missing.inspect(|file| eprintln!("skip {test}: no {file}")).is_none() && can_run(test)
}

fn start(lab: &TestLab, nodes: &[(&str, &str)]) {
    cluster::configure(lab, nodes, None, 2000);
    for (server, _) in nodes {
        lab.inside(server, "rm -rf /var/lib/pacemaker");
        cluster::daemon(lab, server, "cluster daemon");
    }
    let names: Vec<&str> = nodes.iter().map(|(name, _)| *name).collect();
    let online = format!("crm_mon -1 | grep -F 'Online: [ {} ]' && corosync-quorumtool -s", names.join(" "));
    lab.wait_until(TIMEOUT, names[0], &online);
}

#[track_caller]
fn configure(lab: &TestLab, server: &str, text: &str) {
    lab.inside_with_timeout(TIMEOUT, server, &format!("crm -w configure <<'END'\n{text}\nEND"));
}

/// Like [`configure`], for a text whose resource `id` cannot start.
#[track_caller]
fn configure_failing(lab: &TestLab, server: &str, text: &str, id: &str) {
    let output = lab.expect_status(server, &format!("crm -w configure <<'END'\n{text}\nEND"), 1);
    assert!(output.contains(&format!("the start of {id} on {server}")), "{output}");
}

/// Waits for a line of the status that matches an extended regular expression.
#[track_caller]
fn await_status(lab: &TestLab, server: &str, pattern: &str) {
    lab.wait_until(
        TIMEOUT,
        server,
        &format!("crm_mon -1 -A -r > /run/status; cat /run/status; grep -qE '{pattern}' /run/status"),
    );
}

#[test]
fn ext4_cannot_be_cloned() {
    if !can_run_with("ext4_cannot_be_cloned", &["heartbeat/Filesystem"]) {
        return;
    }
    let pair = Pair::bare(PairOptions::small("ext4"));
    let lab = &pair.lab;
    lab.inside("drbd0", "mkfs.ext4 -q /dev/xvdb1");
    start(lab, &[("drbd0", "172.16.16.4")]);
    let filesystem =
        "primitive fs ocf:heartbeat:Filesystem params device=/dev/xvdb1 directory=/srv fstype=ext4";
    configure_failing(lab, "drbd0", &format!("{filesystem}\nclone all fs meta clone-max=2"), "fs");
    await_status(lab, "drbd0", "not configured.*DANGER! ext4 on /dev/xvdb1 is NOT cluster-aware");
    lab.inside("drbd0", "! grep ' /srv ' /proc/mounts");
}

#[test]
fn a_resource_follows_the_ping_attribute() {
    if !can_run_with("a_resource_follows_the_ping_attribute", &["pacemaker/ping", "pacemaker/Dummy"]) {
        return;
    }
    let lab = TestLab::with_servers("ping", &["a", "b", "router"]);
    start(&lab, &NODES);
    configure(
        &lab,
        "a",
        "primitive ping ocf:pacemaker:ping params host_list=10.1.0.4 multiplier=100 dampen=1s attempts=1 timeout=1 \
           op monitor interval=1s
         clone pings ping
         primitive web ocf:pacemaker:Dummy
         location first web 50: a
         location connected web rule -inf: not_defined pingd or pingd number:lt 1",
    );
    await_status(&lab, "a", "web.*Started a");
    lab.fault(&["partition", "a", "router"]);
    await_status(&lab, "a", "web.*Started b");
    assert!(lab.inside("b", "attrd_updater -Q -n pingd -N a").contains("value=\"0\""));
}

#[test]
fn init_scripts_and_units_are_managed() {
    if !can_run_with("init_scripts_and_units_are_managed", &["/lib/systemd/systemd"]) {
        return;
    }
    let lab = TestLab::with_network("units");
    lab.boot_with("This system", "systemd", "a", &["net"]);
    lab.inside(
        "a",
        r#"set -e; cd /etc/systemd/system
        printf '[Service]\nExecStart=/bin/sleep 600\nRestart=always\n' | tee unit.service > only-unit.service
        printf '[Service]\nType=notify\nExecStart=/bin/false\n' > broken.service
        printf '#!/bin/sh\ncase $1 in start) touch /run/up;; stop) rm -f /run/up;; status) test -e /run/up || exit 3;; esac' > /etc/init.d/script
        chmod +x /etc/init.d/script; systemctl daemon-reload"#,
    );
    start(&lab, &NODES[..1]);
    configure_failing(
        &lab,
        "a",
        "primitive unit systemd:unit op monitor interval=1s
         primitive script service:script op monitor interval=1s
         primitive fallback lsb:only-unit
         primitive broken systemd:broken",
        "broken",
    );
    lab.inside(
        "a",
        "test -e /run/up && systemctl is-active only-unit && systemctl show -p Restart unit | grep =no",
    );
    await_status(&lab, "a", "broken.start.* on a .*error");
    lab.inside("a", "rm /run/up; systemctl kill -s KILL unit");
    await_status(&lab, "a", "script.*monitor.*not running");
    await_status(&lab, "a", "unit.*monitor.*not running.*failed \\(signal\\)");
    lab.wait_until(TIMEOUT, "a", "test -e /run/up && systemctl is-active unit");
    configure(&lab, "a", "property stop-all-resources=true");
    lab.inside(
        "a",
        "test ! -e /run/up && ! systemctl is-active unit && systemctl show -p Restart unit | grep =always",
    );
}

#[test]
fn linbits_agent_and_handlers_keep_an_outdated_peer_from_promotion() {
    let test = "linbits_agent_and_handlers_keep_an_outdated_peer_from_promotion";
    if !can_run_with(test, &["linbit/drbd", "/usr/lib/drbd/crm-fence-peer.sh"]) {
        return;
    }
    let pair = Pair::bare(PairOptions::small("linbit"));
    let lab = &pair.lab;
    let fencing = "  handlers { fence-peer \"/usr/lib/drbd/crm-fence-peer.sh\"; \
                   after-resync-target \"/usr/lib/drbd/crm-unfence-peer.sh\"; }\n  disk { fencing resource-only; ";
    pair.mirror(&quick_resource());
    lab.inside("drbd0", "drbdadm secondary r0");
    SERVERS.iter().for_each(|server| drop(lab.inside(server, "drbdadm down r0")));
    pair.configure(&quick_resource().replacen("  disk { ", fencing, 1));
    start(lab, &[("drbd0", "172.16.16.4"), ("drbd1", "172.16.16.3")]);
    configure(
        lab,
        "drbd0",
        "primitive disk ocf:linbit:drbd params drbd_resource=r0 \
           op monitor interval=2s role=Master op monitor interval=3s role=Slave
         ms disks disk meta master-max=1 master-node-max=1 clone-max=2 clone-node-max=1 notify=true
         location first disks role=Master 50: drbd0
         property stonith-enabled=false",
    );
    pair.await_in_sync("drbd0", "Primary/Secondary");

    let constraint = "cibadmin -Q -o constraints | grep -A3 drbd-fence-by-handler-r0-disks";
    lab.inside(
        "drbd0",
        "iptables -A INPUT -p tcp --dport 7788 -j DROP; iptables -A INPUT -p tcp --sport 7788 -j DROP",
    );
    lab.wait_until(TIMEOUT, "drbd1", &format!("{constraint} | grep 'value=\"drbd0\"'"));
    lab.wait_until(TIMEOUT, "drbd0", "drbdadm dstate r0 | grep UpToDate/Outdated");
    lab.inside("drbd0", "dd if=/dev/urandom of=/dev/drbd0 bs=4k count=1 oflag=direct status=none");
    lab.inside_with_timeout(TIMEOUT, "drbd0", "crm -w node standby drbd0");
    lab.inside("drbd1", "sleep 4; drbdadm role r0 | grep ^Secondary/");

    lab.inside("drbd0", "iptables -F; crm node online drbd0");
    pair.await_in_sync("drbd0", "Primary/Secondary");
    lab.wait_until(TIMEOUT, "drbd1", &format!("! {constraint}"));

    lab.fault(&["power-cut", "drbd0"]);
    lab.wait_until(TIMEOUT, "drbd1", "stonith_admin --confirm drbd0");
    lab.wait_until(TIMEOUT, "drbd1", "drbdadm role r0 | grep ^Primary/");
    lab.inside("drbd1", &format!("{constraint} | grep 'value=\"drbd1\"'"));
}

#[test]
fn replicated_postgresql_fails_over() {
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let bin =
        versions.map(|version| version.path()).max().unwrap_or("/usr/lib/postgresql".into()).join("bin");
    let bin = bin.display();
    if !can_run_with("replicated_postgresql_fails_over", &["heartbeat/pgsql", &format!("{bin}/initdb")]) {
        return;
    }
    let lab = TestLab::pair("pgsql");
    let postgres = |server: &str, script: &str| {
        let prepare = "install -d -o postgres -m 700 /srv/db /var/lib/pgsql; install -d -o postgres /run/postgresql; cd /";
        lab.inside(
            server,
            &format!("{prepare}; runuser -u postgres -- sh -e <<'END'\nPATH={bin}:$PATH\n{script}\nEND"),
        )
    };
    postgres(
        "a",
        "initdb -N -A trust /srv/db; echo 'host replication all 10.1.0.0/24 trust' >> /srv/db/pg_hba.conf
         printf \"listen_addresses='*'\\nshared_buffers=8MB\\nfsync=off\\nwal_keep_size=64\\n\" >> /srv/db/postgresql.conf
         pg_ctl -D /srv/db -l /srv/db/log start",
    );
    postgres("b", "pg_basebackup -h 10.1.0.2 -D /srv/db -c fast -N");
    postgres("a", "pg_ctl -D /srv/db stop");
    start(&lab, &NODES);
    lab.inside_with_timeout(TIMEOUT, "a", "crm -w node standby b");
    configure(
        &lab,
        "a",
        &format!(
            "primitive db ocf:heartbeat:pgsql params pgctl={bin}/pg_ctl psql={bin}/psql pgdata=/srv/db rep_mode=sync \
               node_list=\"a b\" master_ip=10.1.0.9 restore_command=false xlog_check_count=1 tmpdir=/var/lib/pgsql/tmp \
               op start timeout=60s op stop timeout=60s op promote timeout=60s op demote timeout=60s op notify timeout=60s \
               op monitor interval=3s timeout=60s op monitor interval=2s role=Master timeout=60s
             ms dbs db meta master-max=1 clone-max=2 notify=true
             primitive ip ocf:lockstep:IPaddr2 params ip=10.1.0.9
             colocation ip-with-db inf: ip dbs:Master
             order db-before-ip Mandatory: dbs:promote ip:start
             property stonith-enabled=false"
        ),
    );
    await_status(&lab, "a", "ip.*Started a");
    lab.inside("a", "crm node online b");
    await_status(&lab, "a", "db-status.*HS:sync");
    await_status(&lab, "a", "db-data-status.*STREAMING.SYNC");
    postgres("a", "psql -c 'create table t as select 42 as answer'");

    lab.fault(&["power-cut", "a"]);
    lab.wait_until(TIMEOUT, "b", "stonith_admin --confirm a");
    await_status(&lab, "b", "ip.*Started b");
    assert_eq!(postgres("b", "psql -At -c 'select answer, pg_is_in_recovery() from t'"), "42|f\n");
}
