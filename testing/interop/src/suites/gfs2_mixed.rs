//! Kernel nodes and Lockstep nodes mount one GFS2 at the same time, on Debian's Corosync and with real fencing.
//!
//! After every scenario no healthy node may have been fenced, no kernel may have logged a fault, and
//! `fsck.gfs2 -n` must be silent. `--all-nodes kernel` shows what the kernel's GFS2 does among its own kind.

mod administration;
mod capture;
mod cluster;
mod cluster_daemon;
mod coherence;
mod configuration;
mod daemons;
mod dirty_journal;
mod failures;
mod file_locks;
mod job;
mod lock_manager;
mod logs;
mod migration;
mod mounts;
mod names;
mod node;
mod pacemaker;
mod pacemaker_migration;
mod package;
mod power_switch;
mod services;
mod space;
mod transcript;
mod workload;

use std::sync::Arc;

use anyhow::bail;

use crate::scenario::{self, Need, Scenario, Selection};
use crate::uml::{KERNEL, Segment};
use Implementation::{Kernel, Lockstep};
use cluster::{Cluster, Rack};
use workload::COHERENT;

pub use node::Implementation;

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path(KERNEL),
    Need::Path("/dev/net/tun"),
    Need::Path("/dev/fuse"),
    Need::Program("unshare"),
    Need::Program("ip"),
    Need::Program("losetup"),
    Need::Program("corosync"),
    Need::Program("dlm_controld"),
    Need::Program("fsck.gfs2"),
    Need::Program("setquota"),
    Need::Program("fuser"),
    Need::Program("python3"),
];

const PACEMAKER_NEEDS: &[Need] = &[
    Need::All(NEEDS),
    Need::Program("pacemakerd"),
    Need::Program("crm_mon"),
    Need::Program("pcs"),
    Need::Program("dlm_stonith"),
    Need::Program("dpkg-divert"),
    Need::Path("/usr/lib/ocf/resource.d/pacemaker/controld"),
    Need::Path("/usr/lib/ocf/resource.d/heartbeat/Filesystem"),
];

/// The implementations of the nodes 1, 2 and 3. Of the nodes that survive a failure, the lowest fences.
const PAIR: &[Implementation] = &[Kernel, Lockstep];
const TWO_KERNELS: &[Implementation] = &[Lockstep, Kernel, Kernel];
const TWO_OF_OURS: &[Implementation] = &[Kernel, Lockstep, Lockstep];

/// The ids of the nodes of [`PAIR`].
const THE_KERNEL: usize = 1;
const OURS: usize = 2;

macro_rules! scenario {
    ($name:literal, $layout:expr, $body:expr) => {
        scenario!($name, $layout, $body, false)
    };
    ($name:literal, $layout:expr, $body:expr, $quick:literal) => {
        Scenario { name: $name, quick: $quick, needs: NEEDS, run: |stage| stage.run($name, $layout, $body) }
    };
}

/// Scenarios that leave their nodes running come before others with the same layout, which saves boots.
const SCENARIOS: &[Scenario<Stage>] = &[
    scenario!("side-by-side", PAIR, coherence::side_by_side, true),
    scenario!("history-data", PAIR, |cluster| coherence::history(cluster, "data")),
    scenario!("history-mapped", PAIR, |cluster| coherence::history(cluster, "mapped")),
    scenario!("history-names", PAIR, |cluster| coherence::history(cluster, "names")),
    scenario!("history-listing", PAIR, |cluster| coherence::history(cluster, "listing")),
    scenario!("history-locks", PAIR, |cluster| coherence::history(cluster, "locks")),
    scenario!("random-operations", PAIR, coherence::random_operations),
    scenario!("direct-io", PAIR, coherence::direct_io),
    scenario!("appends-under-flock", PAIR, coherence::appends_under_flock),
    scenario!("either-mounts-first", PAIR, mounts::either_first),
    scenario!("flock-modes", PAIR, file_locks::flock_modes),
    scenario!("fcntl-ranges", PAIR, file_locks::fcntl_ranges),
    scenario!("fcntl-locks-reach-a-joining-kernel", PAIR, |cluster| file_locks::handed_over(
        cluster, OURS, THE_KERNEL
    )),
    scenario!("fcntl-locks-reach-us-when-joining", PAIR, |cluster| file_locks::handed_over(
        cluster, THE_KERNEL, OURS
    )),
    scenario!("deleted-while-open-on-the-kernel", PAIR, |cluster| space::deleted_while_open(
        cluster, THE_KERNEL, OURS
    )),
    scenario!("deleted-while-open-on-ours", PAIR, |cluster| space::deleted_while_open(
        cluster, OURS, THE_KERNEL
    )),
    scenario!("directories-move", PAIR, names::directories_move),
    scenario!("moved-directory-is-stale", PAIR, names::moved_directory_is_stale),
    scenario!("lock-order", PAIR, names::lock_order),
    scenario!("statfs", PAIR, space::statfs),
    scenario!("full-disk", PAIR, space::full_disk),
    scenario!("space-is-free-after-rm", PAIR, space::free_after_removal),
    scenario!("quota-set-by-the-kernel", PAIR, |cluster| space::quota(cluster, THE_KERNEL, OURS)),
    scenario!("quota-set-by-us", PAIR, |cluster| space::quota(cluster, OURS, THE_KERNEL)),
    scenario!("grown-by-the-kernel", PAIR, |cluster| administration::grow(cluster, THE_KERNEL, OURS)),
    scenario!("grown-by-us", PAIR, |cluster| administration::grow(cluster, OURS, THE_KERNEL)),
    scenario!("frozen-by-the-kernel", PAIR, |cluster| administration::freeze(cluster, THE_KERNEL, OURS)),
    scenario!("frozen-by-us", PAIR, |cluster| administration::freeze(cluster, OURS, THE_KERNEL)),
    scenario!("plock-ownership-is-refused", PAIR, |cluster| mounts::refused(cluster, THE_KERNEL, OURS)),
    scenario!("nodir-is-refused", PAIR, |cluster| lock_manager::nodir_refused(cluster, THE_KERNEL, OURS)),
    scenario!("weights-are-refused", PAIR, |cluster| lock_manager::weights_refused(
        cluster, THE_KERNEL, OURS
    )),
    scenario!("dlm-3.1-is-refused", PAIR, |cluster| lock_manager::old_version_refused(
        cluster, THE_KERNEL, OURS
    )),
    scenario!("sctp-is-refused", PAIR, |cluster| lock_manager::sctp_refused(cluster, THE_KERNEL, OURS)),
    scenario!("mkfs-is-refused", PAIR, |cluster| mounts::mkfs_refused(cluster, THE_KERNEL, OURS)),
    scenario!("we-withdraw", PAIR, |cluster| dirty_journal::withdraw(cluster, THE_KERNEL, OURS)),
    scenario!("our-mount-is-killed", PAIR, |cluster| dirty_journal::killed(cluster, THE_KERNEL, OURS)),
    scenario!("we-spectate", PAIR, |cluster| mounts::spectator(cluster, THE_KERNEL, OURS)),
    scenario!("our-worker-is-killed", PAIR, |cluster| daemons::worker_killed(cluster, OURS)),
    scenario!("our-mount-is-upgraded", PAIR, |cluster| daemons::upgraded(cluster, OURS)),
    scenario!(
        "the-kernel-of-two-loses-power",
        PAIR,
        |cluster| failures::power_cut(cluster, THE_KERNEL),
        true
    ),
    scenario!("ours-of-two-loses-power", PAIR, |cluster| failures::power_cut(cluster, OURS), true),
    scenario!("the-kernel-withdraws", PAIR, |cluster| failures::withdraw(cluster, THE_KERNEL, OURS)),
    scenario!("history-with-two-kernels", TWO_KERNELS, |cluster| coherence::history(cluster, COHERENT)),
    scenario!("two-kernels-mount-at-once-with-us", TWO_KERNELS, mounts::at_once),
    scenario!("frozen-by-each-of-three", TWO_KERNELS, administration::freeze_in_turn),
    scenario!("journal-added-by-us", TWO_KERNELS, administration::add_journal),
    scenario!("ours-of-three-loses-power", TWO_KERNELS, |cluster| failures::power_cut(cluster, 1)),
    scenario!("a-kernel-of-three-loses-power", TWO_KERNELS, |cluster| failures::power_cut(cluster, 3)),
    scenario!("a-kernel-dies-holding-file-locks", TWO_KERNELS, file_locks::holder_dies),
    scenario!("failed-fencing-is-acknowledged", TWO_KERNELS, lock_manager::fence_ack),
    scenario!("our-lock-manager-is-killed", TWO_KERNELS, failures::lock_manager_killed),
    scenario!("a-kernel-is-cut-off", TWO_KERNELS, failures::cut_off),
    scenario!("a-kernel-merges-with-its-locks", TWO_KERNELS, lock_manager::stateful_merge),
    scenario!("a-kernel-dies-while-recovering", TWO_KERNELS, failures::second_cut),
    scenario!("we-mount-first-after-a-blackout", TWO_KERNELS, failures::blackout),
    scenario!("history-with-two-of-ours", TWO_OF_OURS, |cluster| coherence::history(cluster, COHERENT)),
    scenario!("two-of-ours-mount-at-once-with-a-kernel", TWO_OF_OURS, mounts::at_once),
    scenario!("journal-added-by-the-kernel", TWO_OF_OURS, administration::add_journal),
    scenario!("one-of-ours-loses-power", TWO_OF_OURS, |cluster| failures::power_cut(cluster, 3)),
    scenario!("ours-dies-holding-file-locks", TWO_OF_OURS, file_locks::holder_dies),
    scenario!("the-kernels-dlm_controld-is-killed", TWO_OF_OURS, failures::lock_manager_killed),
    scenario!("tls-beside-a-kernel", TWO_OF_OURS, lock_manager::tls_beside_a_kernel),
    scenario!("ours-is-cut-off", TWO_OF_OURS, failures::cut_off),
    scenario!("ours-merges-with-its-locks", TWO_OF_OURS, lock_manager::stateful_merge),
    scenario!("ours-dies-while-recovering", TWO_OF_OURS, failures::second_cut),
    scenario!("the-kernel-mounts-first-after-a-blackout", TWO_OF_OURS, failures::blackout),
    scenario!("cluster-daemons-share-and-fence", cluster_daemon::LAYOUT, cluster_daemon::share_and_fence),
    scenario!("cluster-daemons-disagree", cluster_daemon::LAYOUT, cluster_daemon::disagree),
    scenario!("rolling-migration-in-place", migration::LAYOUT, migration::in_place),
    scenario!("rolling-migration-by-replacement", migration::LAYOUT, migration::by_replacement),
    Scenario {
        needs: PACEMAKER_NEEDS,
        ..scenario!(
            "migration-under-pacemaker",
            pacemaker_migration::LAYOUT,
            pacemaker_migration::there_and_back
        )
    },
];

/// Runs the selected scenarios of the `gfs2-mixed` suite, and returns whether all passed.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    if selection.list || !rustix::process::geteuid().is_root() {
        return scenario::run(SCENARIOS, selection, || bail!("not root"));
    }
    let segment = Segment::enter()?;
    scenario::run(SCENARIOS, selection, || Ok(Stage::new(Rack::new(segment, selection.all_nodes, false)?)))
}

/// Runs the rolling migration, and prints the administrator's commands with their output.
pub fn demonstrate() -> anyhow::Result<()> {
    if let Some(missing) = Need::All(NEEDS).missing() {
        bail!("the demo cannot run: {missing}");
    }
    let mut stage = Stage::new(Rack::new(Segment::enter()?, None, true)?);
    println!("{}", migration::INTRODUCTION);
    stage.run("demo", migration::LAYOUT, migration::in_place)?;
    println!("No node was fenced, no kernel logged a fault, and fsck.gfs2 -n has nothing to report.");
    Ok(())
}

/// Runs scenarios, and keeps the cluster of one that has passed for the next.
struct Stage {
    cluster: Option<Cluster>,
    rack: Arc<Rack>,
}

impl Stage {
    fn new(rack: Rack) -> Self {
        Self { cluster: None, rack: Arc::new(rack) }
    }

    /// Runs `body` on nodes whose lock managers are up and that have nothing mounted.
    fn run(
        &mut self,
        name: &str,
        layout: &[Implementation],
        body: fn(&mut Cluster) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let running = self.cluster.take().filter(|cluster| cluster.has_layout(layout));
        let seats: Vec<_> = (1..).zip(layout.iter().copied()).filter(|_| running.is_none()).collect();
        let mut cluster = running.map_or_else(|| Cluster::new(&self.rack, layout.len()), Ok)?;
        cluster.transcript().note(&format!("== {name}"));
        let result = cluster.start(&seats).and_then(|()| body(&mut cluster)).and_then(|()| cluster.finish());
        let Err(why) = result else {
            self.cluster = Some(cluster);
            return Ok(());
        };
        cluster.transcript().note(&format!("failed: {why:#}"));
        let cause =
            cluster.check_nodes().err().map(|cause| format!("\nnodes: {cause:#}")).unwrap_or_default();
        bail!("{why:#}{cause}\nlogs: {}", cluster.preserve().display())
    }
}
