//! Tests the CSI driver: with its calls alone, with csi-sanity, and in a Kubernetes cluster of two nodes.
//!
//! All servers are in labs, which have no route out. The scenarios with a cluster share one, and restore what they break.

mod access_modes;
mod calls;
pub(super) mod client;
mod cluster;
mod crashes;
mod demo;
mod late_calls;
mod manifests;
pub(super) mod plugins;
mod pods;
mod programs;
mod provisioning;
mod scale;
mod snapshots;
mod tls;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

use anyhow::{anyhow, ensure};

use crate::scenario::{self, Need, Scenario, Selection};
use cluster::Cluster;
pub use plugins::Pool;
pub use scale::{Measurements, measure_claims};

const SANITY: &str = "csi-sanity";
const SIDECARS: [&str; 2] = ["csi-provisioner", "csi-resizer"];
const SNAPSHOTTER: &str = "csi-snapshotter";

/// What a cluster needs for snapshots, whatever its driver.
const FOR_SNAPSHOTS: [&str; 2] = ["snapshot-controller", "snapshot-crds.yaml"];

const LAB: Need = Need::All(&[
    Need::Root,
    Need::Path("/dev/fuse"),
    Need::Path("/lib/systemd/systemd"),
    Need::Program("socat"),
    Need::Program("mkfs.xfs"),
    Need::Program("setfattr"),
]);
const ORIGINAL: Need = Need::All(&[LAB, Need::Path("/usr/sbin/glusterd")]);
const WITH_PYTHON: Need = Need::All(&[LAB, Need::Program("python3")]);
const CLUSTER: Need = Need::All(&[
    LAB,
    Need::Program("micromamba"),
    Need::Program("readelf"),
    Need::Program("openssl"),
    Need::Program("curl"),
]);

struct Context {
    csi_programs: Option<PathBuf>,
    cluster: Option<Cluster>,
}

impl Context {
    fn program(&self, name: &str) -> Option<PathBuf> {
        self.csi_programs.as_ref().map(|directory| directory.join(name)).filter(|path| path.exists())
    }

    fn sanity(&self) -> PathBuf {
        self.program(SANITY).expect("the scenario is skipped without it")
    }

    /// Runs a scenario in the shared cluster. After a failure the next one gets a new cluster.
    fn in_cluster(&mut self, scenario: impl FnOnce(&Cluster)) {
        let mut sidecars: Option<Vec<PathBuf>> = SIDECARS.iter().map(|name| self.program(name)).collect();
        sidecars.iter_mut().for_each(|all| all.extend(self.program(SNAPSHOTTER)));
        let cluster = self.cluster.take().unwrap_or_else(|| Cluster::start(&sidecars.unwrap_or_default()));
        scenario(&cluster);
        self.cluster = Some(cluster);
    }
}

/// Declares a scenario whose body reports a failure by panicking, which has already printed the message.
macro_rules! scenario {
    ($name:literal, $quick:literal, $need:ident, |$context:pat_param| $body:expr) => {
        Scenario {
            name: $name,
            quick: $quick,
            needs: &[$need],
            run: |$context| catch_unwind(AssertUnwindSafe(|| $body)).map_err(|_| anyhow!("see above")),
        }
    };
}

const OWN: &[Scenario<Context>] = &[
    scenario!("claims-on-lockstep", true, LAB, |_| calls::claims(Pool::Lockstep)),
    scenario!("claims-on-glusterfs", true, ORIGINAL, |_| calls::claims(Pool::Original)),
    scenario!("statuses", true, LAB, |_| calls::statuses()),
    scenario!("snapshots", true, LAB, |_| snapshots::claims()),
    scenario!("late-calls", true, LAB, |_| late_calls::controllers()),
    scenario!("one-node-on-lockstep", true, LAB, |_| access_modes::one_node(Pool::Lockstep)),
    scenario!("one-node-on-glusterfs", false, ORIGINAL, |_| access_modes::one_node(Pool::Original)),
    scenario!("modes-and-users", true, WITH_PYTHON, |_| access_modes::several_modes_and_users()),
    scenario!("outages", true, LAB, |_| crashes::outages()),
    scenario!("killed-plugins", true, LAB, |_| crashes::killed_plugins()),
];

const WITH_SANITY: &[Scenario<Context>] = &[
    scenario!("sanity-on-lockstep", true, LAB, |it| calls::sanity(Pool::Lockstep, &it.sanity())),
    scenario!("sanity-on-glusterfs", true, ORIGINAL, |it| calls::sanity(Pool::Original, &it.sanity())),
];

const IN_CLUSTER: &[Scenario<Context>] = &[
    scenario!("cluster-existing-directories", false, CLUSTER, |it| it.in_cluster(pods::existing_directories)),
    scenario!("cluster-plugin-restarts", false, CLUSTER, |it| it.in_cluster(pods::plugin_restarts)),
    scenario!("cluster-node-reboot", false, CLUSTER, |it| it.in_cluster(pods::node_reboot)),
    scenario!("cluster-tls", false, CLUSTER, |it| it.in_cluster(tls::from_a_secret)),
    scenario!("cluster-demo", false, CLUSTER, |it| it.in_cluster(demo::web_pods)),
];

const WITH_SIDECARS: &[Scenario<Context>] = &[
    scenario!("cluster-provisioning", false, CLUSTER, |it| it.in_cluster(provisioning::claims)),
    scenario!("cluster-thousand-claims", false, CLUSTER, |it| it.in_cluster(provisioning::thousand_claims)),
];

const WITH_SNAPSHOTTER: &[Scenario<Context>] = &[scenario!("cluster-snapshots", false, CLUSTER, |it| {
    let [controller, definitions] =
        FOR_SNAPSHOTS.map(|name| it.program(name).expect("the scenario is skipped without it"));
    it.in_cluster(|cluster| provisioning::snapshots(cluster, &controller, &definitions))
})];

pub(super) fn run(selection: &Selection) -> anyhow::Result<bool> {
    const NO_SANITY: &[Need] = &[Need::Absent("no csi-sanity: give --csi-programs DIR")];
    const NO_SIDECARS: &[Need] =
        &[Need::Absent("no csi-provisioner and csi-resizer: give --csi-programs DIR")];
    const NO_SNAPSHOTTER: &[Need] = &[Need::Absent(
        "no csi-snapshotter, snapshot-controller and snapshot-crds.yaml: give --csi-programs DIR",
    )];
    let csi_programs = selection.csi_programs.as_deref().map(std::path::absolute).transpose()?;
    let context = Context { csi_programs, cluster: None };
    let has_sanity = context.program(SANITY).is_some();
    let has_sidecars = SIDECARS.iter().all(|name| context.program(name).is_some());
    let has_snapshotter = has_sidecars
        && FOR_SNAPSHOTS.iter().chain([&SNAPSHOTTER]).all(|name| context.program(name).is_some());
    ensure!(
        context.csi_programs.is_none() || has_sanity || has_sidecars,
        "--csi-programs names a directory with neither {SANITY} nor both of {}",
        SIDECARS.join(" and ")
    );
    let tables = [
        (OWN, None),
        (WITH_SANITY, (!has_sanity).then_some(NO_SANITY)),
        (IN_CLUSTER, None),
        (WITH_SIDECARS, (!has_sidecars).then_some(NO_SIDECARS)),
        (WITH_SNAPSHOTTER, (!has_snapshotter).then_some(NO_SNAPSHOTTER)),
    ];
    let rows = |(table, absent): (&'static [Scenario<Context>], Option<&'static [Need]>)| {
        table.iter().map(move |row| Scenario { needs: absent.unwrap_or(row.needs), ..*row })
    };
    scenario::run(&Vec::from_iter(tables.into_iter().flat_map(rows)), selection, || Ok(context))
}

/// Runs `cargo xtask demo kubernetes`.
pub fn demonstrate() -> anyhow::Result<()> {
    if let Some(missing) = CLUSTER.missing() {
        anyhow::bail!("the demo cannot run here: {missing}");
    }
    println!("Starting three storage servers, and Kubernetes with two nodes.");
    catch_unwind(|| demo::web_pods(&Cluster::start(&[]))).map_err(|_| anyhow!("the demo has failed"))
}
