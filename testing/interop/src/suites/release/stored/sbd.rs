//! SBD's shared disk.

use std::path::Path;

use fixtures::Site;

use super::{Kind, assert_recorded, record, record_disk, restore_disk};

/// An upgrade test fixture: an SBD disk with its own timeouts and two slots, of which one has a message.
pub const SBD: Kind = Kind { name: "sbd", servers: &["a"], paths: "", write, check };

const DISK_MIB: u32 = 4;
const SBD_COMMAND: &str = "lockstep sbd -d /dev/xvdb1";

fn write(site: &Site, _old: &Path) {
    let a = site.server("a");
    a.add_disk("/dev/xvdb", DISK_MIB);
    a.run(&format!(
        "{SBD_COMMAND} -1 1 -4 2 create; {SBD_COMMAND} allocate a; {SBD_COMMAND} allocate b
        {SBD_COMMAND} message b reset"
    ));
    record(a, "sbd", &format!("{SBD_COMMAND} dump; {SBD_COMMAND} list"));
    record_disk(a);
}

fn check(site: &Site) {
    let a = site.server("a");
    a.add_disk("/dev/xvdb", DISK_MIB);
    restore_disk(a);
    assert_recorded(a, "sbd", &format!("{SBD_COMMAND} dump; {SBD_COMMAND} list"));
    a.prints(0, &format!("{SBD_COMMAND} list"), &["1\tb\treset\ta"]);
    a.prints(0, &format!("{SBD_COMMAND} message b clear; {SBD_COMMAND} list"), &["1\tb\tclear"]);
}
