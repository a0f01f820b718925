//! Files that are overwritten under their names while the primary's site fails.

use anyhow::ensure;

use super::last_copies::on_secondary;
use super::{Lockstep, SHARDS, Sites, change};

/// The sum of the file as applications at the secondary's site read it.
fn secondary_sum(sites: &Sites) -> anyhow::Result<String> {
    sites.mount_secondary("/mnt/s")?;
    sites.pool().run_at_client("cksum </mnt/s/file; umount /mnt/s")
}

/// The file is too large for a stand-in. The primary's site fails when the first of its new bytes have arrived.
pub fn large_file() -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep], Lockstep, "", &[])?;
    let pool = sites.pool();
    let secondary = sites.secondary();
    change(&sites, "echo old >file; truncate -s 100M file")?;
    sites.begin()?;
    sites.await_checkpoint(0, &sites.command())?;
    sites.session("stop")?;
    let sum = change(&sites, "yes new | head -c 16M | dd of=file bs=1M conv=notrunc,fsync; cksum <file")?;
    pool.run(0, "tc qdisc add dev eth2 root tbf rate 16mbit burst 64k latency 50ms")?;
    sites.session("start")?;
    pool.wait_for(secondary, "head -c 3 /srv/b?/file | grep -q new")?;
    pool.stop_glusterd(0)?;
    ensure!(secondary_sum(&sites)? != sum, "the session was not interrupted in time");

    let answer = pool.run(secondary, "gluster volume set s features.read-only off")?;
    ensure!(answer.contains("Completed 1 file"), "{answer}");
    ensure!(secondary_sum(&sites)? == sum, "the failover has left a mixture");
    Ok(())
}

/// A program truncates a file and takes its time to fill it.
pub fn slow_writer(is_sharded: bool) -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep], Lockstep, "", if is_sharded { SHARDS } else { &[] })?;
    let old = change(&sites, "yes old | head -c 10M >file; cksum <file")?;
    sites.begin()?;
    sites.await_checkpoint(0, &sites.command())?;
    let writer = "(for _ in $(seq 15); do yes new | head -c 1M; sleep 1; done >file; touch /run/written)";
    change(&sites, &format!("{writer} >/dev/null 2>&1 & sleep 6"))?;
    let found = secondary_sum(&sites)?;
    change(&sites, "[ ! -e /run/written ]; until [ -e /run/written ]; do sleep 1; done")?;
    ensure!(found == old, "a part of the new version has replaced the old one");
    sites.check_arrival()
}

/// One program creates a file and another overwrites one, both for a while.
pub fn other_slow_writers() -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep], Lockstep, "", &[])?;
    let old = change(&sites, "yes old | head -c 3M >file; touch -d yesterday file; cksum <file")?;
    sites.begin()?;
    sites.await_checkpoint(0, &sites.command())?;
    let writer = "(for _ in $(seq 60); do yes new | head -c 32K | tee /dev/fd/3; sleep 0.2; done 1<>file 3> >(cat >new); touch /run/written)";
    change(&sites, &format!("bash -c '{writer}' >/dev/null 2>&1 & sleep 5"))?;
    let found = secondary_sum(&sites)?;
    let unfinished =
        sites.pool().run(sites.secondary(), "find /srv/b?/* -type f -size +0 -perm 0 -printf %f")?;
    change(&sites, "[ ! -e /run/written ]; until [ -e /run/written ]; do sleep 1; done")?;
    ensure!(found == old, "a part of the new version has replaced the old one");
    ensure!(unfinished == "new", "the part of the new file passes for a whole one");
    sites.check_arrival()
}

/// A power cut takes the data of an unsynced write that has reached the secondary, and leaves its mtime.
pub fn undone_write() -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep], Lockstep, "", &[])?;
    change(&sites, "echo new >file")?;
    sites.begin()?;
    sites.await_checkpoint(0, &sites.command())?;
    sites.pool().run(
        0,
        "pkill -9 -x glusterfsd; sleep 2; file=$(ls /srv/b?/file); touch -r $file /run/time
        echo old 1<>$file; touch -r /run/time $file; gluster volume start v force",
    )?;
    on_secondary(&sites, "grep -qx old /srv/b?/file; grep -qx new /srv/b?/.lockstep-geo-kept/*-file")
}
