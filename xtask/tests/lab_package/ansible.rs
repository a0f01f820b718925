//! The Ansible role builds the tutorial's set-ups, changes nothing in a second run, and keeps existing data.

use crate::playbook::Playbook;
use crate::site::{AS_RED_HAT, Site};

const PAIR: &[&str] = &["drbd0", "drbd1"];
const FARM: &[&str] = &["gluster-00", "gluster-01", "gluster-02", "gluster-03", "webHead0", "webHead1"];

/// What a run could change without telling Ansible: files, the daemons' processes, and mounts.
const STATE: &str = r"shopt -s nullglob
    find /etc /usr/bin/lockstep /usr/local/{sbin,lib/systemd} /var/lib/{glusterd/vol[s],pacemaker/ci[b]} -not -type d -printf '%p %T@\n'
    pgrep -f '^[^ ]*(glusterd|glusterfsd|nginx)|lockstep (glusterd|drbd|cluster|mount)'; cat /proc/self/mountinfo";

fn pair(test: &str) -> Site {
    let mut site = Site::new(test, &[("storage", "172.16.16.0/24")]);
    site.add("drbd0", &["storage,v4-fixed-ip=172.16.16.4"], &["xvdb"]);
    site.add("drbd1", &["storage,v4-fixed-ip=172.16.16.3"], &["xvdf"]);
    site.isolate();
    site.all("rm -rf /etc/corosync /etc/drbd.* /var/lib/pacemaker");
    site
}

pub fn playbook<'a>(site: &'a Site, example: &str) -> Playbook<'a> {
    let playbook = Playbook::new(site, example);
    playbook.set("all", "lockstep_package", site.package("deb").to_str().unwrap());
    playbook
}

#[track_caller]
pub fn changes_nothing(site: &Site, playbook: &Playbook<'_>, names: &[&'static str]) {
    let state = || names.iter().map(|name| site.server(name).run(STATE)).collect::<String>();
    let before = state();
    assert_eq!(playbook.run(), vec![0; names.len()]);
    let after = state();
    assert!(before == after, "{:?}", before.lines().zip(after.lines()).find(|(old, new)| old != new));
}

#[test]
fn part_a_with_tls_survives_a_second_run_and_a_power_cut() {
    if !fixtures::can_run("part_a_with_tls_survives_a_second_run_and_a_power_cut") {
        return;
    }
    let site = pair("ansible-a");
    let _cloud = site.lab().cloud();
    let first = site.server("drbd0");
    let second = site.server("drbd1");
    let playbook = playbook(&site, "mirror");
    playbook.use_tls(PAIR);
    playbook.run();
    first.run("echo here > /clustered/file; lockstep lint");
    changes_nothing(&site, &playbook, PAIR);
    assert_eq!(second.run("cat /clustered/file"), "here\n");
    site.all(r#"lockstep status --json > /tmp/status; grep '"link[.][^"]*": *"tls"' /tmp/status; ! grep '"clear"' /tmp/status"#);

    site.lab().fault(&["power-cut", "drbd1"]);
    first.run("timeout 90 sh -c 'echo alone > /clustered/file'");
    // The fence device has switched the server on again.
    second.wait("grep alone /clustered/file");
}

#[test]
fn part_b_grows_gets_tls_and_survives_a_second_run() {
    if !fixtures::can_run("part_b_grows_gets_tls_and_survives_a_second_run") {
        return;
    }
    let mut site = Site::new("ansible-b", &[("servers", "192.168.25.0/24"), ("clients", "192.168.50.0/24")]);
    for (name, host) in FARM.iter().zip([3, 2, 6, 5, 4, 7]) {
        let clients = format!("clients,v4-fixed-ip=192.168.50.{host}");
        if name.starts_with("web") {
            site.add(name, &[&clients], &[]);
        } else {
            site.add(name, &[&format!("servers,v4-fixed-ip=192.168.25.{host}"), &clients], &["xvdg"]);
        }
    }
    site.isolate();
    let server = site.server("gluster-00");
    let head = site.server("webHead0");
    let served =
        "curl --fail --noproxy '*' --header 'Host: www.example.com' http://192.168.50.7/ | grep welcome";
    let playbook = playbook(&site, "volume");
    for name in ["gluster-02", "gluster-03"] {
        playbook.edit_inventory(name, &format!("#{name}"));
    }
    playbook.run();
    head.run(&format!("echo welcome > /webData/index.html; {served}"));

    playbook.edit_inventory("#gluster", "gluster");
    playbook.use_tls(FARM);
    playbook.refuses(&[], &["Requiring TLS would cut off glusterd"]);
    site.all("if [ -e /usr/bin/lockstep ]; then lockstep stop mounts; lockstep stop daemons; fi");
    playbook.run();
    server.says(0, "gluster volume info", &["2 x 2 = 4", "server.ssl: on", "192.168.50.7"]);
    changes_nothing(&site, &playbook, FARM);
    head.run(served);

    site.lab().nova(&["reboot", "gluster-00"]);
    site.lab().nova(&["reboot", "webHead1"]);
    server.wait("grep welcome /exports/glusterlv00/webData/index.html; pgrep -f ^glusterfsd");
    head.wait(served);
}

#[test]
fn existing_data_and_wrong_variables_stop_all_hosts() {
    if !fixtures::can_run("existing_data_and_wrong_variables_stop_all_hosts") {
        return;
    }
    let site = pair("ansible-refusals");
    let first = site.server("drbd0");
    let second = site.server("drbd1");
    let playbook = playbook(&site, "mirror");
    playbook.refuses(
        &["--limit=drbd0", "--extra-vars=lockstep_miror_port=1 lockstep_fence_agent="],
        &["no variable lockstep_miror_port", "drbd1 must be reachable", "GFS2 needs fencing"],
    );

    first.run("mkdir /etc/corosync; echo mine > /etc/corosync/corosync.conf");
    second.run("mkdir /etc/drbd.d; touch /etc/drbd.d/mine.res");
    playbook.refuses(&[], &["corosync.conf was not written by this role", "The original drbd is in use"]);
    site.all("rm -rf /etc/corosync /etc/drbd.d");

    first.run("mkdir /clustered; touch /clustered/.mine");
    playbook.refuses(&[], &["would hide what is in /clustered"]);
    first.run("rm -r /clustered");

    first.run("mkfs.ext4 -q /dev/xvdb 16M");
    second.run("echo precious > /dev/xvdf");
    playbook.refuses(&[], &["/dev/xvdb holds ext4", "/dev/xvdf holds data without a signature"]);
    first.run("e2fsck -fn /dev/xvdb");
    assert_eq!(second.run("head -c 8 /dev/xvdf"), "precious");
    site.all("test ! -e /usr/bin/lockstep");
}

#[test]
fn ext4_from_the_rpm_keeps_its_data_when_the_first_host_is_replaced() {
    if !fixtures::can_run("ext4_from_the_rpm_keeps_its_data_when_the_first_host_is_replaced") {
        return;
    }
    let site = pair("ansible-ext4");
    let first = site.server("drbd0");
    let second = site.server("drbd1");
    site.all(AS_RED_HAT);
    let playbook = Playbook::new(&site, "mirror");
    playbook.set("all", "lockstep_package", site.package("rpm").to_str().unwrap());
    playbook.set("all", "lockstep_mirror_file_system", "ext4");
    playbook.run();
    first.run("rpm --query lockstep; echo kept > /clustered/file; umount /clustered; drbdadm secondary r0");
    second.run("drbdadm primary r0; mount --mkdir /dev/drbd0 /clustered");
    changes_nothing(&site, &playbook, PAIR);
    playbook.refuses(
        &["--extra-vars=lockstep_mirror_port=7799"],
        &["r0.res would change under a running mirror"],
    );

    second.run("umount /clustered; drbdadm secondary r0");
    first.run("rpm --erase lockstep; rm -r /etc/corosync /etc/drbd.d");
    playbook.refuses(&[], &["/dev/xvdb holds drbd and ext4"]);
    first.run("blkdiscard --force --zeroout /dev/xvdb");
    playbook.run();
    assert_eq!(first.run("cat /clustered/file"), "kept\n");
}
