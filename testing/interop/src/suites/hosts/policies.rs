//! The package's AppArmor profiles and SELinux module. Every scenario also fails on a denial that concerns Lockstep.

use anyhow::ensure;

use super::guest::Guest;
use super::machine::Name;
use super::products;
use super::site::Site;

/// A directory that GlusterFS's servers must not use. The denial shows that the policy is in force, and that the suite sees denials.
const FORBIDDEN: &str = "/etc/forbidden";

/// Debian's policies also deny some things to Debian's own programs.
const DENIALS: &str = "journalctl -qo cat _TRANSPORT=kernel _TRANSPORT=audit |
    awk '/apparmor=.DENIED/ && /lockstep/ || /avc: +denied|type=1401/ && /lockstep|gluster|drbd|gfs2|fuse|corosync|initrc_t|loop/'";

pub fn expect_no_denials(guest: &Guest) -> anyhow::Result<()> {
    let denials = guest.wait(DENIALS)?;
    let denials: Vec<&str> = denials.lines().filter(|line| !line.contains("forbidden")).collect();
    ensure!(denials.is_empty(), "denials on {}:\n{}", guest.name().text(), denials.join("\n"));
    Ok(())
}

/// Prints the labels of the processes of a unit.
fn labels(unit: &str) -> String {
    format!("ps -o label= -p $(paste -sd, /sys/fs/cgroup/system.slice/{unit}.service/cgroup.procs) | sort -u")
}

/// Uses what the loads do not: special files, attributes, quota, a rebalance, healing, the console and the exporter.
fn exercise(site: &Site) -> anyhow::Result<()> {
    let [alpha, bravo] = site.pair();
    alpha.run(
        "cd /srv/data; mkdir -p a/b; echo data > a/file; ln a/file a/link; ln -s file a/symlink; mkfifo a/fifo; mknod a/node b 7 0
        chown -h admin a/*; chmod 4755 a/file; setfattr -n user.name -v value a/file; fallocate -l 1M a/file; mv a c
        runuser -u admin -- flock c/file truncate -s 1 c/file
        gluster volume quota data enable; gluster volume quota data limit-usage /c 1GB; gluster volume statedump data
        gluster volume create spread alpha:/bricks/one force; gluster volume start spread
        gluster volume add-brick spread bravo:/bricks/two force; gluster volume rebalance spread start
        systemctl start lockstep-web lockstep-metrics; gluster volume status data detail",
    )?;
    alpha.wait("[ $(gluster volume rebalance spread status | grep -c completed) = 2 ]")?;
    for (port, path) in [(9954, "metrics"), (9955, "api/overview")] {
        alpha.wait(&format!(
            "exec 3<> /dev/tcp/127.0.0.1/{port}; printf 'GET /{path} HTTP/1.1\\r\\nHost: localhost\\r\\nConnection: close\\r\\n\\r\\n' >&3
            grep -c r1 <&3"
        ))?;
    }
    bravo.run("lockstep stop bricks")?;
    alpha.run("mv /srv/data/c /srv/data/d; echo more >> /srv/data/d/file")?;
    bravo.run("systemctl restart glusterd")?;
    bravo.wait("grep -a more /bricks/data/d/link")?;
    alpha.run(&format!(
        "rm -r /srv/data/d; mkdir {FORBIDDEN}
        if gluster volume create etc alpha:{FORBIDDEN} force; then
            if gluster volume start etc; then exit 1; fi
            gluster --mode=script volume stop etc; gluster --mode=script volume delete etc
        fi"
    ))?;
    alpha.wait(&format!("{DENIALS} | grep forbidden"))?;
    products::verify(site)
}

pub fn apparmor(site: &Site) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    alpha.run(
        r"cd /var/lib/glusterd/hooks/1/start/post; printf '#!/bin/sh\ncat /proc/self/attr/current > /etc/hooked\n' > S99test; chmod +x S99test",
    )?;
    exercise(site)?;
    alpha.expect("cat /etc/hooked", "unconfined")?;
    alpha.expect(&labels("glusterd"), "lockstep-glusterd (enforce)")?;
    alpha.expect(&labels("lockstep-web"), "lockstep-viewer (enforce)")?;
    alpha.expect(&labels("lockstep-metrics"), "lockstep-viewer (enforce)")
}

pub fn selinux(site: &Site) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    exercise(site)?;
    alpha
        .expect("getenforce; stat -c %C /dev/drbd1", "Enforcing\nsystem_u:object_r:fixed_disk_device_t:s0")?;
    alpha.expect(&labels("glusterd"), "system_u:system_r:glusterd_t:s0")?;
    alpha.expect(&labels("corosync"), "system_u:system_r:initrc_t:s0")
}

/// Lockstep and the kernel each create the same files in a labelled directory, and the kernel shows their labels.
pub fn gfs2_labels(site: &Site) -> anyhow::Result<()> {
    const CREATE: &str = "mkdir bin plain; touch bin/program file; ln -s file link; mkfifo fifo";
    const LIST: &str = r"find . -printf '%p %Z\n' | sort";
    let alpha = site.guest(Name::Alpha);
    let expected = alpha.run(&format!(
        "lockstep mkfs.gfs2 -O -p lock_nolock -J 16 /dev/vdb 100000 > /dev/null; mount -t gfs2 /dev/vdb /srv
        mkdir /srv/kernel /srv/lockstep; chcon system_u:object_r:user_home_dir_t:s0 /srv/*
        (cd /srv/kernel; {CREATE}; {LIST}); umount /srv"
    ))?;
    ensure!(
        expected.contains("user_bin_t") && expected.contains("user_home_t"),
        "no transitions:\n{expected}"
    );
    alpha.run(&format!("lockstep mount.gfs2 /dev/vdb /srv; (cd /srv/lockstep; {CREATE}); umount /srv"))?;
    alpha.expect(&format!("mount -t gfs2 /dev/vdb /srv; cd /srv/lockstep; {LIST}"), &expected)
}
