//! Runs the kernel's GFS2 and Lockstep's on the same disks, and checks the results with fsck.gfs2.

pub(super) mod calls;
mod cluster;
mod flips;
mod freeze;
mod full;
mod grow;
mod images;
mod mounts;
mod power;
mod quotas;
mod stage;
mod statfs;
mod turns;

use crate::scenario::{self, Need, Scenario, Selection};
use crate::uml::{KERNEL, Segment};

use stage::{Implementation, Stage};
use turns::{Setup, alternate};

const NEEDS: &[Need] = &[
    Need::Personality("mount.gfs2"),
    Need::Path("/dev/fuse"),
    Need::Program("losetup"),
    Need::Program("nsenter"),
    Need::Root,
    Need::Path(KERNEL),
    Need::Path("/dev/net/tun"),
    Need::Program("unshare"),
    Need::Program("ip"),
    Need::Program("mkfs.gfs2"),
    Need::Program("fsck.gfs2"),
    Need::Program("setfattr"),
];

const fn scenario(name: &'static str, run: fn(&mut Stage) -> anyhow::Result<()>) -> Scenario<Stage> {
    Scenario { name, quick: false, needs: NEEDS, run }
}

/// Defines a test scenario that is also included when only the quick scenarios are selected.
const fn quick(name: &'static str, run: fn(&mut Stage) -> anyhow::Result<()>) -> Scenario<Stage> {
    Scenario { name, quick: true, needs: NEEDS, run }
}

/// Returns a copy of the test `scenario` that requires `needs` from the host instead of its default
/// prerequisites.
const fn needing(needs: &'static [Need], scenario: Scenario<Stage>) -> Scenario<Stage> {
    Scenario { needs, ..scenario }
}

/// Defines a scenario that checks system calls.
const fn calling(name: &'static str, run: fn(&mut Stage) -> anyhow::Result<()>) -> Scenario<Stage> {
    needing(&[Need::All(NEEDS), Need::Program("python3"), Need::Program("chattr")], quick(name, run))
}

const PLAIN: Setup = Setup { mkfs_options: "-J 8", mount_options: "" };

/// A test file system that is made for two `lock_dlm` nodes, but mounted by a single node with `lock_nolock`.
const CLUSTERED: Setup =
    Setup { mkfs_options: "-J 8 -j 2 -p lock_dlm -t pcmk:g", mount_options: "lockproto=lock_nolock" };

const SCENARIOS: &[Scenario<Stage>] = &[
    quick("filled-by-the-kernel", |s| images::filled_by(s, Implementation::Kernel, 4096)),
    scenario("filled-by-the-kernel-2048", |s| images::filled_by(s, Implementation::Kernel, 2048)),
    scenario("filled-by-the-kernel-1024", |s| images::filled_by(s, Implementation::Kernel, 1024)),
    scenario("filled-by-the-kernel-512", |s| images::filled_by(s, Implementation::Kernel, 512)),
    scenario("filled-by-us", |s| images::filled_by(s, Implementation::Ours, 4096)),
    scenario("filled-by-us-2048", |s| images::filled_by(s, Implementation::Ours, 2048)),
    scenario("filled-by-us-1024", |s| images::filled_by(s, Implementation::Ours, 1024)),
    scenario("filled-by-us-512", |s| images::filled_by(s, Implementation::Ours, 512)),
    quick("in-turns", |s| alternate(s, 1, PLAIN, 4)),
    scenario("in-turns-for-long", |s| alternate(s, 2, PLAIN, 30)),
    scenario("in-turns-2048", |s| alternate(s, 3, Setup { mkfs_options: "-J 8 -b 2048", ..PLAIN }, 10)),
    scenario("in-turns-1024", |s| alternate(s, 4, Setup { mkfs_options: "-J 8 -b 1024", ..PLAIN }, 10)),
    scenario("in-turns-512", |s| alternate(s, 5, Setup { mkfs_options: "-J 8 -b 512", ..PLAIN }, 10)),
    scenario("in-turns-with-quotas", |s| alternate(s, 6, Setup { mount_options: "quota=on", ..PLAIN }, 10)),
    scenario("in-turns-on-a-clusters-disk", |s| alternate(s, 7, CLUSTERED, 10)),
    quick("the-kernel-loses-power", |s| power::cut_short(s, Implementation::Kernel, 11, 300, "")),
    scenario("the-kernel-loses-power-later", |s| power::cut_short(s, Implementation::Kernel, 12, 4_000, "")),
    scenario("two-nodes-lose-power", cluster::both_lose_power),
    quick("we-lose-power", |s| power::cut_short(s, Implementation::Ours, 13, 300, "")),
    scenario("we-lose-power-later", |s| power::cut_short(s, Implementation::Ours, 14, 4_000, "")),
    scenario("full-of-data", |s| full::filled_with(s, "dd if=/dev/zero of=$top/full/data bs=64k conv=fsync")),
    scenario("full-of-small-files", |s| {
        full::filled_with(s, "i=0; while echo $i >$top/full/$i; do i=$((i + 1)); done")
    }),
    scenario("full-of-directories", |s| full::filled_with(s, "cd $top/full; seq 20000 | xargs mkdir; cd /")),
    calling("unsynced-data-is-counted", |s| calls::on_both(s, "unsynced_data")),
    calling("mapping-across-a-restart", calls::mapping_across_restart),
    calling("full-disk-keeps-accepted-writes", |s| calls::on_both(s, "full_disk")),
    calling("full-quota-keeps-accepted-writes", calls::full_quota),
    calling("set-id-bits", calls::set_id_bits),
    calling("append-only-and-immutable", |s| calls::on_both(s, "protected_files")),
    calling("synchronous-flag", calls::synchronous_flag),
    calling("times", |s| calls::on_both(s, "change_times access_times open_is_no_access")),
    calling("block-addresses", |s| calls::on_both(s, "block_addresses")),
    calling("direct-overwrites", |s| calls::on_both(s, "direct_overwrites")),
    calling("trim-ranges", calls::trim_ranges),
    calling("file-handles", calls::file_handles),
    quick("second-mount", calls::second_mount),
    scenario("power-cut-after-syncfs-on-an-old-kernel", calls::power_cut_after_syncfs),
    scenario("kernels-with-separate-lock-managers", cluster::separate_lock_managers),
    quick("grown-alike", grow::grown_alike),
    scenario("journals-added", grow::journals_added),
    scenario("our-limit", |s| quotas::limit_holds(s, Implementation::Ours)),
    needing(
        &[Need::All(NEEDS), Need::Program("setquota")],
        scenario("the-kernels-limit", |s| quotas::limit_holds(s, Implementation::Kernel)),
    ),
    scenario("a-copy-while-frozen", freeze::copied),
    scenario("totals", statfs::same_after_the_same_work),
    quick("the-tutorials-line", mounts::by_fstab),
    quick("remounted", mounts::remounted),
    scenario("mistakes", mounts::refused),
    scenario("the-kernels-journal-is-dirty", |s| mounts::with_a_dirty_journal(s, Implementation::Kernel)),
    scenario("our-journal-is-dirty", |s| mounts::with_a_dirty_journal(s, Implementation::Ours)),
    needing(
        &[Need::All(NEEDS), Need::Path("/usr/lib/ocf/resource.d/heartbeat/Filesystem")],
        scenario("the-clusters-agent", mounts::by_agent),
    ),
    scenario("a-bit-of-a-journal", flips::journal),
    scenario("a-bit-of-the-superblock", |s| flips::survived(s, &flips::SUPERBLOCK)),
    scenario("a-bit-of-the-group-index", |s| flips::survived(s, &flips::GROUP_INDEX)),
    scenario("a-bit-of-the-totals", |s| flips::survived(s, &flips::STATFS_CHANGE)),
    scenario("a-bit-of-the-quota-changes", |s| flips::survived(s, &flips::QUOTA_CHANGES)),
    scenario("a-bit-of-the-quotas", |s| flips::survived(s, &flips::QUOTAS)),
    scenario("a-bit-of-a-group", |s| flips::survived(s, &flips::GROUP)),
    scenario("a-bit-of-a-bitmap", |s| flips::survived(s, &flips::BITMAP)),
    quick("a-bit-of-an-inode", |s| flips::survived(s, &flips::INODE)),
    scenario("a-bit-of-the-pointers", |s| flips::survived(s, &flips::POINTERS)),
    scenario("a-bit-of-a-hash-table", |s| flips::survived(s, &flips::HASH_TABLE)),
    scenario("a-bit-of-a-leaf", |s| flips::survived(s, &flips::LEAF)),
    scenario("a-bit-of-the-attributes", |s| flips::survived(s, &flips::ATTRIBUTES)),
];

/// Runs the selected scenarios of the `gfs2` suite, and returns whether all passed.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    if selection.list || !rustix::process::geteuid().is_root() {
        return scenario::run(SCENARIOS, selection, || anyhow::bail!("not root"));
    }
    let segment = Segment::enter()?;
    scenario::run(SCENARIOS, selection, || Stage::new(segment))
}
