//! The RPM under rpm(8), on a server without dpkg, beside stand-ins for Red Hat's packages.

use std::process::Command;

use fixtures::Server;

use crate::originals::files;
use crate::site::{AS_RED_HAT, Checks, EXAMPLES, Site, records};

/// Sets `$paths` to all paths that `lockstep links` diverts, as Red Hat's packages spell them.
const DIVERTED: &str = r#"paths=$(lockstep links --json | grep -oP '"\K/(sbin|usr/lib)/[^"]*' | sed '/glusterfs/!s#^/sbin#/usr&#')"#;

#[test]
fn a_binary_that_needs_a_newer_glibc_is_not_packaged() {
    let directory = tempfile::tempdir().unwrap();
    let rpm = directory.path().join("lockstep.rpm");
    let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
    xtask.args(["package", "--glibc=2.17", "--binary"]).arg(fixtures::program()).arg("--output").arg(&rpm);
    let output = xtask.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("would not run on glibc 2.17") && error.contains("statx@GLIBC_2.28"), "{error}");
    assert!(!output.status.success() && !rpm.exists());
}

#[test]
fn the_rpm_is_installed_upgraded_and_removed() {
    if !fixtures::can_run("the_rpm_is_installed_upgraded_and_removed") {
        return;
    }
    let site = Site::bare("rpm", &["alpha"], &["xvdb"]);
    let alpha = site.server("alpha");
    site.upload(&site.package("rpm"), "/root/1.rpm");
    site.upload(&site.revision("rpm", 2), "/root/2.rpm");
    site.isolate();
    alpha.run(AS_RED_HAT);
    let before = files(&alpha);

    alpha.says(0, "rpm --install 1.rpm", &["lockstep links enable"]);
    assert_eq!(alpha.run("rpm --verify lockstep; rpm --query --list lockstep | sed /lockstep/d"), "");
    alpha.run("getent group lockstep-view; test -d /etc/lockstep/hooks.d; ! pgrep -f '^/usr/bin/lockstep'");
    alpha.says(
        0,
        "logrotate --debug /etc/logrotate.conf",
        &["/var/log/lockstep/*.log", "/var/log/glusterfs/*.log"],
    );
    upgrade(&alpha);

    alpha.says(1, "rpm --erase lockstep", &["nothing was stopped", "/srv/mirror"]);
    alpha.writers_progress("mirror");
    records(alpha, "mirror").stop(alpha);
    alpha.run("lockstep stop mounts; rpm --erase lockstep; ! pgrep -f '^/usr/bin/lockstep'");
    alpha.run("mount -t ext4 -o ro /dev/xvdb /srv/mirror");
    alpha.nothing_is_lost("mirror");
    alpha.run(
        "test -s /etc/lockstep/tls/node.pem; rm -r /etc/lockstep/tls /etc/drbd.d/r0.res; rmdir /etc/lockstep",
    );
    let after = files(&alpha);
    let changed = Vec::from_iter(before.symmetric_difference(&after));
    assert!(changed.is_empty(), "{changed:#?}");

    originals_come_and_go(&alpha);
    an_originals_scripts_change_nothing(&alpha);
}

fn upgrade(alpha: &Server<'_>) {
    alpha.run(&format!(
        "lockstep links enable all pcs; cp {EXAMPLES}/mirror/etc/drbd.d/r0.res /etc/drbd.d
        lockstep tls create tls alpha; lockstep tls install tls/alpha
        drbdadm create-md r0; drbdadm up r0; drbdadm primary --force r0
        mkfs.ext4 -q /dev/drbd0 32M; mount --mkdir /dev/drbd0 /srv/mirror
        systemctl enable --now lockstep-metrics lockstep-web"
    ));
    alpha.start_writers("mirror");
    alpha.says(
        0,
        "rpm --upgrade 2.rpm",
        &["upgraded: DRBD", "\nupgraded: lockstep metrics", "\nupgraded: lockstep web"],
    );
    alpha.writers_progress("mirror");
    assert_eq!(alpha.outdated(), "");
    alpha.says(
        0,
        "rpm --query lockstep; lockstep links; systemctl is-enabled lockstep-web",
        &["-2.", "pcs      enabled"],
    );
}

fn originals_come_and_go(alpha: &Server<'_>) {
    let run = |script: &str| alpha.run(&format!("{DIVERTED}; {script}"));
    let are_ours = "for p in $paths; do readlink $p | grep -q ^/usr/lib/lockstep/; done";
    alpha.run("rpm --install 1.rpm");
    run("bash stand-in original 1 $paths; rpm --install original.rpm; lockstep links enable all pcs");
    run("bash stand-in original 2 $paths /etc/logrotate.d/glusterfs; rpm --upgrade original.rpm");
    run(&format!("{are_ours}; test ! -L /etc/logrotate.d/lockstep-gluster"));
    assert_eq!(run("/usr/lib/ocf/resource.d/heartbeat/Filesystem"), "original 2\n");
    assert_eq!(run("lockstep links disable all > /dev/null; rpm --verify original"), "");

    run(&format!(
        "lockstep links enable all pcs; rpm --erase original; {are_ours}; test -s /etc/logrotate.d/lockstep-gluster"
    ));
    assert_eq!(run("find /usr/sbin /usr/lib/ocf -name '.*.distrib'"), "");
    run(&format!("bash stand-in fuse 1 /sbin/mount.glusterfs; rpm --install fuse.rpm; {are_ours}"));
    assert_eq!(run("rpm --erase lockstep > /dev/null; rpm --verify fuse; /sbin/mount.glusterfs"), "fuse 1\n");
}

/// The stand-in owns and runs what GlusterFS's RPM does.
fn an_originals_scripts_change_nothing(alpha: &Server<'_>) {
    let helper = "/usr/lib/systemd/systemd-update-helper";
    alpha.run(&format!(
        r#"printf '#!/bin/sh\nshift; systemctl disable --now "$@"\n' > {helper}; chmod +x {helper}
        systemd-run --unit other sleep infinity; rpm --install 1.rpm
        export FILES='%ghost /var/lib/glusterd/glusterd.info
%post
glusterd --xlator-option "*.upgrade=on" -N
%preun
systemctl stop glusterd
{helper} remove-system-units glusterd other.service'
        lockstep links enable gluster; bash stand-in server 1 /usr/sbin/glusterd; timeout 60 rpm --install server.rpm
        systemctl enable --now glusterd"#
    ));
    let state = "systemctl show glusterd -p MainPID -p UnitFileState; cat /var/lib/glusterd/glusterd.info";
    let before = alpha.run(state);
    alpha.run("rpm --erase server; ! systemctl is-active other");
    assert_eq!(alpha.run(state), before);
    alpha.run("test /usr/sbin/glusterd -ef /usr/bin/lockstep; systemctl stop glusterd");
}
