//! Checks that flushed data is on the disks of both replicas, with upstream's client and ours.

use anyhow::ensure;
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::container_pool::Pool;

use super::pair;
use crate::scenario::Scenario;
use crate::suites::gluster_servers::{GlusterContext, scenario};

pub const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("durable-with-the-original", false, |_| flushed_is_on_disk(GlusterFs, GlusterFs)),
    scenario("durable-on-real-bricks", false, |_| flushed_is_on_disk(GlusterFs, Lockstep)),
    scenario("durable-on-ours", false, |_| flushed_is_on_disk(Lockstep, Lockstep)),
];

/// The dd(1) options that the test uses to make writes durable: fsync, fdatasync, `O_SYNC` and `O_DSYNC`.
const FLUSHES: [&str; 4] = ["conv=fsync", "conv=fdatasync", "oflag=sync", "oflag=dsync"];

/// A test script that prints the files that a brick would have after a power cut. It mounts a copy of the
/// image file behind the brick's loop device.
const AFTER_A_POWER_CUT: &str = "disk=$(losetup -nO BACK-FILE $(findmnt -no SOURCE /srv))
    cp $disk $disk.cut; mount -o loop $disk.cut /mnt; cd /mnt/b0; grep -a . *";

fn flushed_is_on_disk(servers: Implementation, client: Implementation) -> anyhow::Result<()> {
    let pool = Pool::joined(&[servers; 2])?;
    pool.run(0, &format!("gluster --mode=script volume create v replica 2 {} force", pair(0)))?;
    pool.run(0, "gluster volume start v")?;
    pool.wait_for(0, "[ $(gluster volume status v | grep -c '^Brick.* Y ') = 2 ]")?;
    pool.mount("v", client)?;
    pool.run_at_client(&format!(
        "cd /mnt/v; echo written > unflushed
        for flush in {}; do
            echo earlier | dd of=old-$flush conv=fsync
            for file in old new; do echo written | dd of=$file-$flush conv=notrunc $flush; done
        done",
        FLUSHES.join(" ")
    ))?;
    for server in 0..2 {
        let left = pool.run(server, AFTER_A_POWER_CUT)?;
        let has = |name: &str| left.contains(&format!("{name}:written\n"));
        let is_kept = |flush| has(&format!("old-{flush}")) && has(&format!("new-{flush}"));
        ensure!(FLUSHES.into_iter().all(is_kept), "the disk of server {server} has only:\n{left}");
        // Not a failure either way: a sync(2) by any process on this machine flushes it.
        println!(
            "    server {server} has {} the unflushed file",
            if has("unflushed") { "kept" } else { "lost" }
        );
    }
    Ok(())
}
