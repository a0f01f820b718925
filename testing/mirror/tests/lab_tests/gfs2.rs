//! GFS2 on DRBD, mounted by one server at a time.

use std::time::Duration;

use fixtures::can_run;
use fixtures::pair::{Pair, PairOptions, SERVERS, quick_resource};

/// A shell command that adds the tutorial's GFS2 mount to /etc/fstab.
const FSTAB: &str =
    "echo '/dev/drbd0  /clustered  gfs2    noatime 0   0' >> /etc/fstab && mkdir -p /clustered";

/// A shell command that writes files of various sizes to the GFS2 mount and prints their checksums.
const WRITE: &str = "cd /clustered && cp -r /etc/security . && dd if=/dev/urandom of=big bs=1M count=8 status=none && \
                     find . -type f | sort | xargs sha256sum";

#[test]
fn gfs2_goes_with_the_role() {
    if !can_run("gfs2_goes_with_the_role") {
        return;
    }
    let pair = Pair::mirrored(PairOptions { partition_mib: 256, ..PairOptions::small("gfs2") });
    let lab = &pair.lab;
    let holds = |server: &str, sums: &str| {
        lab.inside(server, &format!("cd /clustered && sha256sum -c --quiet <<'END'\n{sums}END"));
    };
    lab.inside("drbd0", "mkfs.gfs2 -O -q -p lock_nolock -J 16 /dev/drbd0");
    for server in SERVERS {
        lab.inside(server, FSTAB);
    }
    lab.inside("drbd0", "mount /clustered");
    let mounted = lab.inside("drbd0", "grep /clustered /proc/mounts");
    assert!(mounted.starts_with("/dev/drbd0 /clustered fuseblk.gfs2 rw,noatime,"), "{mounted}");
    let sums = lab.inside("drbd0", WRITE);
    let output = lab.expect_status("drbd0", "drbdadm secondary r0", 11);
    assert!(output.contains("State change failed: (-12) Device is held open by someone"), "{output}");
    lab.inside(
        "drbd0",
        "mkdir /twice && mount -t gfs2 /dev/drbd0 /twice && test -e /twice/big && umount /twice",
    );

    lab.inside("drbd0", "umount /clustered && drbdadm secondary r0");
    lab.inside("drbd1", "drbdadm primary r0 && mount /clustered");
    holds("drbd1", &sums);
    lab.inside("drbd1", "rm -r /clustered/security");
    let sums = lab.inside("drbd1", WRITE);

    // Synced data is available to the node that takes over.
    lab.inside("drbd1", "sync -f /clustered");
    lab.fault(&["power-cut", "drbd1"]);
    pair.await_any("drbd0", "alone", |found| found.starts_with("WFConnection"));
    lab.inside("drbd0", "drbdadm primary r0 && mount /clustered");
    holds("drbd0", &sums);
    lab.inside("drbd0", "umount /clustered && /usr/sbin/fsck.gfs2 -nq /dev/drbd0");
}

/// Upgrades the DRBD daemon and the GFS2 daemon in turn while files are being written.
#[test]
fn gfs2_while_both_daemons_are_upgraded() {
    if !can_run("gfs2_while_both_daemons_are_upgraded") {
        return;
    }
    let pair = Pair::mirrored(PairOptions { partition_mib: 256, ..PairOptions::small("gfs2-upgrade") });
    let lab = &pair.lab;
    lab.inside(
        "drbd0",
        &format!("mkfs.gfs2 -O -q -p lock_nolock -J 16 /dev/drbd0 && {FSTAB} && mount /clustered"),
    );
    // The GFS2 worker is connected directly to the DRBD daemon.
    lab.inside("drbd0", "grep -z ^LOCKSTEP_GFS2_MIRROR= /proc/$(pgrep -f '[m]ount.gfs2 --worker')/environ");
    let work = "cd /clustered && for i in $(seq 400); do mkdir $i && echo $i > $i/new && mv $i/new $i/file && echo $i >> log && \
                { test $((i % 20)) != 0 || sync -f .; } || exit 1; done";
    let words = format!(
        "({work}) & for round in $(seq 4); do lockstep drbd upgrade && sleep 0.4 && lockstep gfs2 upgrade /clustered && \
         sleep 0.4 || exit 1; done; wait $! && cd /clustered && seq 400 | cmp - log && \
         for i in $(seq 400); do test $(cat $i/file) = $i || exit 1; done"
    );
    lab.inside("drbd0", &words);
    lab.inside("drbd0", "umount /clustered && /usr/sbin/fsck.gfs2 -nq /dev/drbd0");
}

/// With DRBD in dual-primary mode, each node can mount GFS2 after the other has unmounted it, regardless of
/// what its page cache holds.
#[test]
fn gfs2_on_one_of_two_primaries_after_the_other() {
    if !can_run("gfs2_on_one_of_two_primaries_after_the_other") {
        return;
    }
    let pair = Pair::mirrored(PairOptions::small("gfs2-dual"));
    let lab = &pair.lab;
    for server in SERVERS {
        lab.inside(
            server,
            &format!("{FSTAB} && sed -i 's/cram-hmac-alg/allow-two-primaries; &/' /etc/drbd.d/r0.res"),
        );
        lab.inside(server, "drbdadm adjust r0");
    }
    lab.inside("drbd0", "mkfs.gfs2 -O -q -t pacemaker:pcmk -J 8 /dev/drbd0");
    pair.await_in_sync("drbd0", "Primary/Secondary");
    lab.inside("drbd1", "drbdadm primary r0 && cat /dev/drbd0 > /dev/null");
    for (round, server) in SERVERS.iter().cycle().take(4).enumerate() {
        let output = lab.expect_status(server, "mount /clustered", 32);
        assert!(output.contains("lockproto=lock_nolock"), "{output}");
        let words = format!(
            "mount -o lockproto=lock_nolock /clustered && test $(ls /clustered | wc -l) = {round} && \
             echo {round} > /clustered/{round} && cat /clustered/* && umount /clustered"
        );
        let held: String = (0..=round).map(|round| format!("{round}\n")).collect();
        assert_eq!(lab.inside(server, &words), held);
    }
}

#[test]
fn mkfs_refuses_what_the_other_primary_has_mounted() {
    if !can_run("mkfs_refuses_what_the_other_primary_has_mounted") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("gfs2-mkfs"));
    let lab = &pair.lab;
    pair.mirror(&quick_resource().replace("cram-hmac-alg", "allow-two-primaries; cram-hmac-alg"));
    lab.inside("drbd1", "drbdadm primary r0");
    let mkfs = "mkfs.gfs2 -O -q -K -p lock_nolock -J 8 /dev/drbd0 2>&1";
    for server in SERVERS {
        assert!(!lab.inside(server, mkfs).contains("Warning"));
    }
    lab.inside("drbd1", "mount -t gfs2 /dev/drbd0 /mnt && echo kept > /mnt/file && sync /mnt/file");
    let output = lab.expect_status("drbd0", mkfs, 1);
    assert!(output.contains("journal0 is in use and the DRBD peer is Primary"), "{output}");
    lab.inside("drbd1", "grep -x kept /mnt/file");

    lab.fault(&["power-cut", "drbd1"]);
    lab.wait_until(Duration::from_secs(30), "drbd0", "grep -q Primary/Unknown /run/lockstep/proc/drbd");
    assert!(lab.inside("drbd0", mkfs).contains("Warning: journal0 on /dev/drbd0 is not clean"));
}
