//! DRBD metadata after the crash of a Primary that had lost its peer.

use std::path::Path;

use fixtures::Site;

use super::super::drbd::{self, PAIR};
use super::{Kind, assert_recorded, crash, record, record_disk, restore_disk};
use crate::versions::Install;

/// An upgrade test fixture: two DRBD disks, one of them with a dirty bitmap and an active extent in its
/// activity log.
pub const DRBD: Kind = Kind { name: "drbd", servers: PAIR, paths: "var/lib/drbd", write, check };

const DISK_MIB: u32 = 32;

/// A test block of 64 KiB that both DRBD nodes have: the word that fills it, and its offset in MiB.
const REPLICATED: (&str, u32) = ("both", 0);
const IN_BITMAP: (&str, u32) = ("bits", 8);
const IN_ACTIVITY_LOG: (&str, u32) = ("last", 20);

/// The expected resync size: one test block from the bitmap and one whole extent from the activity log.
const OUT_OF_SYNC_KIB: u32 = 64 + 4096;

fn contents(word: &str) -> String {
    format!("printf '{word}%.0s' {{1..16384}}")
}

fn write_block((word, offset_mib): (&str, u32)) -> String {
    let options = "bs=64k iflag=fullblock oflag=direct conv=fsync,notrunc status=none";
    format!("{} | dd of=/dev/drbd0 seek={} {options}", contents(word), offset_mib * 16)
}

fn write(site: &Site, old: &Path) {
    let a = site.server("a");
    let b = site.server("b");
    drbd::configure(site, 0, DISK_MIB, "");
    drbd::create(site);
    a.run(&format!("drbdadm primary r0; {}", write_block(REPLICATED)));
    b.run("drbdadm down r0");
    // Going down writes the bitmap and empties the activity log.
    a.run(&format!("{}; drbdadm down r0; drbdadm up r0; drbdadm primary r0", write_block(IN_BITMAP)));
    // An idle extent would leave the activity log.
    let last = write_block(IN_ACTIVITY_LOG);
    a.run(&format!("{last}; (while sleep 0.5; do {last}; done) < /dev/null > /dev/null 2>&1 &"));
    crash(site);
    site.install(old);
    for server in site.servers() {
        record_disk(server);
        record(server, "generations", "drbdadm get-gi r0");
    }
}

fn check(site: &Site) {
    let a = site.server("a");
    let b = site.server("b");
    drbd::configure(site, 0, DISK_MIB, "");
    for server in site.servers() {
        restore_disk(server);
        assert_recorded(server, "generations", "drbdadm get-gi r0");
    }
    a.prints(0, "drbdadm up r0; lockstep proc drbd", &["ds:UpToDate/", &format!("oos:{OUT_OF_SYNC_KIB}\n")]);
    b.run("drbdadm up r0");
    drbd::await_sync(site);
    b.prints(0, "lockstep proc drbd", &[&format!(" dw:{OUT_OF_SYNC_KIB} "), "oos:0\n"]);
    site.all("drbdadm down r0");
    for (word, offset_mib) in [REPLICATED, IN_BITMAP, IN_ACTIVITY_LOG] {
        let read = format!("dd if=/dev/xvdb1 bs=64k skip={} count=1 iflag=direct", offset_mib * 16);
        site.all(&format!("cmp <({}) <({read})", contents(word)));
    }
}
