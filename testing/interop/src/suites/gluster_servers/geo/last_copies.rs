//! Situations in which the secondary has the only copy of a file.

use super::{Implementation, Lockstep, SHARDS, Sites, change, fill};

/// The primary's site returns with unsent changes, after the secondary has taken its place.
pub fn halts_after_a_failover(implementation: Implementation) -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep], implementation, "", &[])?;
    let pool = sites.pool();
    let secondary = sites.secondary();
    change(&sites, "echo first >file")?;
    sites.begin()?;
    sites.check_arrival()?;
    pool.stop_glusterd(0)?;
    change(&sites, "echo unsent >file")?;
    pool.run(secondary, "gluster volume set s features.read-only off")?;
    sites.mount_secondary("/mnt/s")?;
    pool.run_at_client("sleep 2; echo newest >/mnt/s/file; echo only there >/mnt/s/new; umount /mnt/s")?;

    pool.start_glusterd(0, Lockstep)?;
    pool.wait_for(0, &format!("{} status | grep -q 'no longer read-only'", fixtures::program().display()))?;
    pool.run(secondary, "sleep 5; grep -q newest /srv/b?/file")?;

    sites.session("create force")?;
    sites.await_checkpoint(0, &sites.command())?;
    let script = "grep -q unsent /srv/b?/file; grep -q 'only there' /srv/b?/.lockstep-geo-kept/*-new
        grep -q newest /srv/b?/.lockstep-geo-kept/*-file";
    pool.run(secondary, script).map(drop)
}

pub fn on_secondary(sites: &Sites, script: &str) -> anyhow::Result<()> {
    sites.await_checkpoint(0, &sites.command())?;
    sites.pool().run(sites.secondary(), script).map(drop)
}

fn replace_disk(sites: &Sites) -> anyhow::Result<()> {
    let brick = "gluster-00-servers:/srv/b1";
    sites.pool().run(0, &format!(
        "gluster volume reset-brick v {brick} start; rm -r /srv/b1; gluster --accept-data-loss volume reset-brick v {brick} {brick} commit force"
    )).map(drop)
}

/// One disk of a distributed primary is replaced by an empty one, and then the other is removed without its files.
pub fn lost_disk() -> anyhow::Result<()> {
    const ALL_THERE: &str = "[ $(cat /srv/b?/x/y/* /srv/b?/.lockstep-geo-kept/* | grep -cx 1) = 30 ]";
    let sites = Sites::start(&[Lockstep], Lockstep, "", &[])?;
    fill(&sites)?;
    sites.begin()?;
    sites.check_arrival()?;
    replace_disk(&sites)?;
    on_secondary(&sites, &format!("ls /srv/b?/.lockstep-geo-kept/*; {ALL_THERE}"))?;
    change(&sites, "ls -lR >/dev/null")?;
    sites.pool().run(0, "gluster --mode=script volume remove-brick v gluster-00-servers:/srv/b0 force")?;
    on_secondary(
        &sites,
        "[ $(find /srv/b?/* /srv/b?/.lockstep-geo-kept -type f -size +0 | xargs cat | grep -acx 30) = 1 ]",
    )?;
    on_secondary(&sites, "[ $(find /srv/b?/* /srv/b?/.lockstep-geo-kept -type f -size +0 | wc -l) = 31 ]")
}

/// The same happens to a disk before the first comparison is complete.
pub fn disk_lost_early() -> anyhow::Result<()> {
    const COUNT: &str = "find /srv/b?/* /srv/b?/.lockstep-geo-kept -type f -size +0 2>/dev/null | wc -l";
    let sites = Sites::start(&[Lockstep], Lockstep, "", &[])?;
    let pool = sites.pool();
    let secondary = sites.secondary();
    change(&sites, "for n in $(seq 1000); do echo $n >$n; done")?;
    sites.begin()?;
    pool.wait_for(secondary, &format!("[ $({COUNT}) -gt 100 ]"))?;
    sites.session("stop")?;
    let copied = pool.run(secondary, "cat /srv/b?/* | sort | tee /run/copied | wc -l")?;
    anyhow::ensure!(copied.trim() != "1000", "the session was not interrupted in time");
    replace_disk(&sites)?;
    sites.session("start")?;
    on_secondary(
        &sites,
        "[ -z \"$(cat /srv/b?/* /srv/b?/.lockstep-geo-kept/* | sort | comm -13 - /run/copied)\" ]",
    )
}

/// A replica returns and is not healed. The good one fails later, and an application writes to the stale file.
pub fn stale_replica() -> anyhow::Result<()> {
    let options = ["cluster.self-heal-daemon off", "cluster.data-self-heal off", "cluster.quorum-type none"];
    let sites = Sites::start(&[Lockstep], Lockstep, "replica 2", &[])?;
    let pool = sites.pool();
    for option in options {
        pool.run(0, &format!("gluster volume set v {option}"))?;
    }
    let kill = |brick: &str| pool.run(0, &format!("kill $(cat /run/gluster/vols/v/*-{brick}.pid); sleep 2"));
    change(&sites, "echo first >file")?;
    sites.begin()?;
    sites.await_checkpoint(0, &sites.command())?;
    kill("b0")?;
    change(&sites, "echo second version >file")?;
    sites.await_checkpoint(0, &sites.command())?;
    pool.run(0, "gluster volume start v force; sleep 5")?;
    for name in ["one", "two"] {
        change(&sites, &format!("touch {name}"))?;
        sites.await_checkpoint(0, &sites.command())?;
    }
    kill("b1")?;
    pool.mount_at("v", "/mnt/again", Lockstep)?;
    pool.run_at_client("echo third >>/mnt/again/file")?;
    pool.wait_for(
        sites.secondary(),
        "grep -q third /srv/b?/file && grep -qx 'second version' /srv/b?/.lockstep-geo-kept/*-file",
    )?;
    check_incomplete(&sites, "b1")
}

/// Checks that no checkpoint completes, and that the status blames the brick.
fn check_incomplete(sites: &Sites, brick: &str) -> anyhow::Result<()> {
    let command = sites.command();
    let script = format!(
        "{command} config checkpoint now; sleep 6; {command} status detail >/run/status 2>&1; cat /run/status
         grep -q ' No ' /run/status; grep -q '{brick} is out of reach' /run/status"
    );
    sites.pool().run(0, &script).map(drop)
}

/// While the session pauses, one replica misses writes, and returns when the other has gone with its disk.
pub fn absent_replica() -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep], Lockstep, "replica 2", &[])?;
    let pool = sites.pool();
    pool.run(0, "gluster volume set v cluster.self-heal-daemon off")?;
    let take_away = |brick: &str| {
        pool.run(
            0,
            &format!("kill $(cat /run/gluster/vols/v/*-{brick}.pid); sleep 2; mv /srv/{brick} /srv/away"),
        )
    };
    let start = "gluster volume start v force || true";
    change(&sites, "echo first >file")?;
    sites.begin()?;
    sites.await_checkpoint(0, &sites.command())?;
    take_away("b0")?;
    change(&sites, "echo second >file")?;
    // The remaining replica has run ever since it was seen to lack nothing.
    on_secondary(&sites, "grep -qx second /srv/b?/file")?;

    sites.session("pause")?;
    change(&sites, "echo third >file; echo new >new; sync file new")?;
    pool.run(0, "mv /srv/away /srv/b0")?;
    take_away("b1")?;
    pool.run(0, start)?;
    sites.session("resume force")?;
    check_incomplete(&sites, "b1")?;

    pool.run(0, &format!("mv /srv/away /srv/b1; {start}"))?;
    on_secondary(&sites, "grep -qx third /srv/b?/file; grep -qx new /srv/b?/new")
}

/// A file that goes to the primary's trash has been deleted.
pub fn trash() -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep], Lockstep, "", &["features.trash on"])?;
    change(&sites, "mkdir d; echo one >one; echo two >d/two")?;
    sites.begin()?;
    sites.await_checkpoint(0, &sites.command())?;
    change(&sites, "rm one d/two")?;
    on_secondary(&sites, "sleep 3; [ -z \"$(find /srv/b? -name .glusterfs -prune -o -type f -print)\" ]")?;
    change(&sites, "mv .trashcan/one_* one")?;
    on_secondary(&sites, "grep -qx one /srv/b?/one")
}

pub fn ignored_deletes() -> anyhow::Result<()> {
    const ALL_THERE: &str =
        "for word in replaced trashed spared; do grep -rqs --exclude-dir=.glusterfs $word /srv/b?; done";
    let sites = Sites::start(&[Lockstep], Lockstep, "", &[])?;
    change(&sites, "mkdir d; echo replaced >d/file; echo trashed >one; echo spared >two")?;
    sites.begin()?;
    sites.check_arrival()?;
    sites.session("config ignore-deletes true")?;
    sites.session("pause")?;
    change(&sites, "rm -r d two; mkdir d")?;
    sites.pool().run(0, "gluster volume set v features.trash on; sleep 2")?;
    change(&sites, "rm one")?;
    sites.session("resume")?;
    on_secondary(&sites, &format!("sleep 2; {ALL_THERE}"))?;
    sites.session("config ignore-deletes false")?;
    sites.pool().run(0, "pkill -9 -x glusterfsd; sleep 2; gluster volume start v force")?;
    on_secondary(&sites, ALL_THERE)
}

/// A failback sets a directory aside, the administrator recovers it, and the next session copies it.
pub fn sharded_extras() -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep], Lockstep, "", SHARDS)?;
    let pool = sites.pool();
    let secondary = sites.secondary();
    let sum = change(&sites, "mkdir d; head -c 10M /dev/urandom >d/image; cksum <d/image")?;
    let back = "gluster --mode=script volume geo-replication s gluster-00-servers::v";
    pool.run(
        secondary,
        &format!("gluster system:: execute gsec_create && {back} create push-pem force && {back} start"),
    )?;
    sites.await_checkpoint(secondary, back)?;
    sites.mount_secondary("/mnt/s")?;
    pool.run_at_client("head -c 5M /dev/urandom >/mnt/s/other && umount /mnt/s")?;
    sites.await_checkpoint(secondary, back)?;
    // The crash causes a second comparison.
    pool.run(secondary, "pkill -9 -x glusterfsd; sleep 2; gluster volume start s force")?;
    sites.await_checkpoint(secondary, back)?;
    pool.run(secondary, &format!("{back} stop && {back} delete"))?;
    pool.run(0, "gluster volume set v features.read-only off && gluster system:: execute gsec_create")?;
    sites.session("create push-pem force")?;
    sites.session("start")?;
    sites.await_checkpoint(0, &sites.command())?;
    let recovered = change(&sites, "mv .lockstep-geo-kept/*-d d; rmdir .lockstep-geo-kept; cksum <d/image")?;
    anyhow::ensure!(recovered == sum, "the file that was set aside has changed");
    sites.check_arrival()
}
