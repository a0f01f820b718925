//! The trash directory across a takeover and a hand-back.

use anyhow::ensure;
use fixtures::container_pool::Implementation::{GlusterFs, Lockstep};
use fixtures::container_pool::Pool;

const BRICKS: [&str; 2] = ["gluster-00-servers:/srv/b", "gluster-01-servers:/srv/b"];

/// A file that Lockstep's client deletes is kept at each stage, by whichever brick serves it.
pub fn there_and_back() -> anyhow::Result<()> {
    let pool = Pool::joined(&[GlusterFs; 2])?;
    let create = format!("gluster volume create v {} && gluster volume start v", BRICKS.join(" "));
    pool.run(0, &format!("{create} && gluster volume set v features.trash on && sleep 2"))?;
    pool.mount("v", Lockstep)?;
    let delete = |stage: &str| {
        pool.run_at_client(&format!(
            "cd /mnt/v; for n in 1 2 3 4; do echo {stage} > {stage}$n; rm {stage}$n; done"
        ))
    };
    let switch_bricks = |verb: &str| {
        BRICKS
            .iter()
            .try_for_each(|brick| pool.run(0, &format!("gluster {verb} {brick} force")).map(drop))?;
        pool.wait_for(0, "gluster volume status v clients | grep -c ^192.168.50.100: | grep -qx 2")
    };
    let replace_glusterd = |implementation| {
        (0..2).try_for_each(|server| {
            pool.stop_glusterd(server).and_then(|()| pool.start_glusterd(server, implementation))
        })
    };
    delete("before")?;
    replace_glusterd(Lockstep)?;
    pool.run(0, "gluster adopt")?;
    switch_bricks("adopt")?;
    delete("ours")?;
    switch_bricks("hand-back")?;
    pool.run(0, "gluster hand-back")?;
    replace_glusterd(GlusterFs)?;
    delete("after")?;
    let kept = pool.run_at_client("cat /mnt/v/.trashcan/*_*")?;
    ensure!(kept == ["after\n", "before\n", "ours\n"].map(|line| line.repeat(4)).concat(), "{kept}");
    Ok(())
}
