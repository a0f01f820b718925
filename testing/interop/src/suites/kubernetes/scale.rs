//! The driver's speed and memory with many claims, for `bench csi`.

use std::time::Instant;

use super::calls::QUOTA;
use super::plugins::{MEMORY, MIB, Plugins, Pool, creation, publication};

const MOUNTED: usize = 100;

/// Writes and reads 10 small files and 8 MiB in each claim, in 16 claims at a time.
const LOAD: &str = "printf '%s\\n' /mnt/c* | xargs -P 16 -I @ sh -ec 'cd @
    for file in $(seq 10); do printf %4096s > $file; done; head -c 8M /dev/zero > large; cat * > /dev/null'";

pub struct Measurements {
    /// The time of each CreateVolume, in order.
    pub create_ms: Vec<f64>,
    /// The time of each NodePublishVolume. The first mounts the volume.
    pub mount_ms: Vec<f64>,
    /// The memory of the node plug-in and its daemons, before and after the claims were used.
    pub idle_mib: f64,
    pub used_mib: f64,
}

fn milliseconds(call: impl FnOnce()) -> f64 {
    let begun = Instant::now();
    call();
    begun.elapsed().as_secs_f64() * 1e3
}

/// Creates `claims` claims on a volume of three replicas, and mounts 100 of them. Panics if a call fails.
pub fn measure_claims(pool: Pool, claims: usize) -> Measurements {
    let plugins = Plugins::start(pool);
    plugins.add_volume("data", "replica 3", 3, &[QUOTA]);
    let create = |number| {
        milliseconds(|| drop(plugins.create(creation("data", &format!("c{number}"), 1024 * MIB)).unwrap()))
    };
    let create_ms = (0..claims).map(create).collect();
    let mount = |number| {
        milliseconds(|| {
            plugins.publish(publication(&format!("data/claims/c{number}"), &format!("c{number}"))).unwrap()
        })
    };
    let mount_ms = (0..MOUNTED.min(claims)).map(mount).collect();
    let memory = || plugins.node().run(MEMORY).trim().parse::<f64>().unwrap() / 1024.0;
    let idle_mib = memory();
    assert!(plugins.node().command(LOAD).status().unwrap().success(), "the load has failed");
    Measurements { create_ms, mount_ms, idle_mib, used_mib: memory() }
}
