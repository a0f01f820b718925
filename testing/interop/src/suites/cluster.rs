//! Fault scenarios for a web site with a floating address on DRBD, run by Debian's resource agents. They run
//! on Lockstep's cluster, and on mixed stacks with a real Corosync or Pacemaker.

use std::panic::{AssertUnwindSafe, catch_unwind};

use anyhow::Context;
use mirror::site::{FAULTS, Site, Stack};

use crate::scenario::{self, Need, Scenario, Selection};

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path("/dev/fuse"),
    Need::Program("nginx"),
    Need::Program("curl"),
    Need::Path("/usr/lib/ocf/resource.d/heartbeat/IPaddr2"),
    Need::Personality("crm"),
];
const COROSYNC: &[Need] = &[Need::All(NEEDS), Need::Program("corosync")];
const PACEMAKER: &[Need] = &[Need::All(COROSYNC), Need::Program("pacemakerd")];

/// The lab's test cluster that the previous scenario left running, and the cluster software that it runs.
type CachedSite = Option<(Stack, Site)>;

macro_rules! breaks {
    ($name:literal, $quick:literal) => {
        breaks!($name, $quick, $name, Stack::Ours, NEEDS)
    };
    ($name:literal, $quick:literal, $fault:literal, $stack:expr, $needs:expr) => {
        Scenario { name: $name, quick: $quick, needs: $needs, run: |stage| breaks(stage, $stack, $fault) }
    };
}

/// The cluster interop scenarios. One that injects a fault selects it from [`FAULTS`] by name.
const SCENARIOS: &[Scenario<CachedSite>] = &[
    breaks!("power-cut", true),
    breaks!("killed-server", false),
    breaks!("partition", false),
    breaks!("cables-pulled", true),
    breaks!("hung-server", false),
    breaks!("hung-disk", true),
    breaks!("mirror-killed", false),
    breaks!("web-server-killed", true),
    breaks!("address-gone", false),
    breaks!("cluster-daemon-killed", true),
    breaks!("leaves-in-order", false),
    breaks!("standby", false),
    breaks!("other-power-cut", false),
    breaks!("other-hung", false),
    breaks!("other-cables-pulled", false),
    breaks!("other-mirror-killed", false),
    breaks!("witness-killed", false),
    breaks!("frames-are-lost", false),
    breaks!("late-frames", false),
    breaks!("clock-jumps", false),
    Scenario {
        name: "configuration-survives-any-node",
        quick: true,
        needs: NEEDS,
        run: |stage| with_site(stage, Stack::Ours, |site| site.check_configuration_survives()),
    },
    breaks!("own-agents-power-cut", false, "power-cut", Stack::OursAlone, NEEDS),
    breaks!("own-agents-web-server-killed", false, "web-server-killed", Stack::OursAlone, NEEDS),
    breaks!("corosync-power-cut", true, "power-cut", Stack::OursOnCorosync, COROSYNC),
    breaks!("corosync-cables-pulled", false, "cables-pulled", Stack::OursOnCorosync, COROSYNC),
    breaks!("corosync-hung-server", false, "hung-server", Stack::OursOnCorosync, COROSYNC),
    Scenario {
        name: "pacemaker-hands-over-and-takes-back",
        quick: false,
        needs: PACEMAKER,
        run: |stage| {
            let gap = with_site(stage, Stack::Pacemaker, |site| site.hand_over_and_back())?;
            anyhow::ensure!(gap.as_millis() < 1000, "nothing was acknowledged for {gap:?}");
            Ok(())
        },
    },
    breaks!("pacemaker-power-cut", false, "power-cut", Stack::Pacemaker, PACEMAKER),
    breaks!("pacemaker-cables-pulled", false, "cables-pulled", Stack::Pacemaker, PACEMAKER),
    breaks!("pacemaker-web-server-killed", false, "web-server-killed", Stack::Pacemaker, PACEMAKER),
    breaks!("pacemaker-mirror-killed", false, "mirror-killed", Stack::Pacemaker, PACEMAKER),
];

/// Runs the selected interop scenarios for the cluster manager, and returns whether all passed.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    scenario::run(SCENARIOS, selection, || Ok(None))
}

fn breaks(cached: &mut CachedSite, stack: Stack, name: &str) -> anyhow::Result<()> {
    let fault = FAULTS.iter().find(|fault| fault.name == name).context("there is no such fault")?;
    let gap = with_site(cached, stack, |site| site.survives(fault))?;
    println!("    {:.2} s without an acknowledgement", gap.as_secs_f64());
    Ok(())
}

/// Runs `act` on a test cluster that uses the membership layer and resource manager selected by `stack`. The
/// cluster left in `cached` by the previous test is reused if it runs the same software; otherwise a new one
/// is booted. The cluster is discarded if `act` panics.
fn with_site<T>(cached: &mut CachedSite, stack: Stack, act: impl FnOnce(&Site) -> T) -> anyhow::Result<T> {
    let result = catch_unwind(AssertUnwindSafe(|| {
        let left = cached.take().filter(|(theirs, _)| *theirs == stack);
        let site = left.map_or_else(|| Site::up("site", stack), |(_, site)| site);
        (act(&site), site)
    }));
    let (value, site) =
        result.map_err(|_| anyhow::anyhow!("the scenario panicked; see the message above"))?;
    *cached = Some((stack, site));
    Ok(value)
}
