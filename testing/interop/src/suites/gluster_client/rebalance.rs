//! Tests our rebalance and `remove-brick` on a pool of our servers. Upstream's client verifies the result.

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation;
use fixtures::container_pool::Pool;

use super::super::gluster_servers::{GlusterContext, scenario};
use super::pair;
use crate::scenario::Scenario;

pub(super) const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("rebalance-every-kind-of-file", false, |_| every_kind_of_file(Implementation::Lockstep)),
    scenario("rebalance-on-real-bricks", false, |_| every_kind_of_file(Implementation::GlusterFs)),
    scenario("rebalance-under-both-clients", false, |_| {
        under_both_clients("replica 2", Implementation::Lockstep)
    }),
    scenario("rebalance-under-load-on-real-bricks", false, |_| {
        under_both_clients("replica 2", Implementation::GlusterFs)
    }),
    scenario("rebalance-under-load-without-replicas", false, |_| {
        under_both_clients("", Implementation::Lockstep)
    }),
    scenario("rebalance-beside-a-healer", false, |_| beside_a_healer()),
    scenario("rebalance-there-and-back", true, |_| there_and_back()),
    scenario("rebalance-of-shards", false, |_| shards()),
    scenario("rebalance-survives-kills", false, |_| survives_kills()),
    scenario("rebalance-stops-and-estimates", false, |_| stops_and_estimates()),
    scenario("remove-brick-refuses-to-lose-a-file", false, |_| refuses_to_lose_a_file()),
];

/// A script that prints everything that applications can see of `tree`. It skips the data of mode 1000 files,
/// which upstream's client cannot read unless cached (`dht_readv2`).
const DESCRIBE: &str = "find tree ! -type d | sort | xargs stat -c '%N %F %a %u:%g %s %h %i %t:%T %y'
    find tree -type d | sort | xargs stat -c '%n %a %u:%g %i %y'
    find tree -type f ! -perm 1000 | sort | xargs md5sum
    find tree -type f -o -type d | sort | xargs getfattr -d -e hex -m '^user|^system.posix'";

/// A test pool of two servers, with the started volume `v` on two replica pairs of bricks.
pub(super) struct Site(pub Pool);

impl Site {
    pub fn new(replicas: &str, bricks: Implementation) -> anyhow::Result<Self> {
        let site = Self(Pool::joined(&[Implementation::Lockstep; 2])?);
        site.volume(&format!("create v {replicas} {} {} force", pair(0), pair(1)))?;
        site.volume("start v")?;
        site.serve(0, bricks).and(site.serve(1, bricks)).map(|()| site)
    }

    pub fn volume(&self, words: &str) -> anyhow::Result<String> {
        self.0.run(0, &format!("gluster --mode=script volume {words}"))
    }

    fn serve(&self, number: u32, bricks: Implementation) -> anyhow::Result<()> {
        if bricks == Implementation::GlusterFs {
            self.0.run(
                0,
                &format!(
                    "for brick in {}; do gluster --mode=script hand-back $brick force; done",
                    pair(number)
                ),
            )?;
        }
        Ok(())
    }

    fn add(&self, number: u32, bricks: Implementation) -> anyhow::Result<()> {
        self.volume(&format!("add-brick v {} force", pair(number)))?;
        self.serve(number, bricks)
    }

    /// Runs a script in a fresh mount of upstream's client, which has nothing cached.
    pub fn run_on_upstream_mount(&self, script: &str) -> anyhow::Result<String> {
        self.mount_real("judge")?;
        let stdout = self.0.run_at_client(&format!("cd /mnt/judge; {script}"));
        self.0.run_at_client("umount /mnt/judge").and(stdout)
    }

    fn mount_real(&self, name: &str) -> anyhow::Result<()> {
        let mount =
            format!("mkdir -p /mnt/{name}; mount -t glusterfs -o acl gluster-00-servers:/v /mnt/{name}");
        self.0.run_at_client(&mount).map(drop)
    }

    /// Waits until the test volume's rebalance or `remove-brick` task has completed. Returns the number of
    /// migrated files and of failures.
    pub fn finish(&self, task: &str) -> anyhow::Result<(u32, u32)> {
        let wait = "while gluster volume status v tasks | grep -q 'in progress'; do sleep 0.3; done";
        self.0.finish(0, &format!("timeout 120 sh -c \"{wait}\""))?;
        let status = self.volume(&format!("{task} status --xml"))?;
        let total = |name: &str| {
            status
                .rsplit(&format!("<{name}>"))
                .next()
                .and_then(|rest| rest.split('<').next())
                .unwrap_or_default()
        };
        ensure!(total("statusStr").ends_with("completed"), "{status}{}{}", self.logs()?, self.locks()?);
        Ok((total("files").parse()?, total("failures").parse()?))
    }

    fn succeed(&self, task: &str) -> anyhow::Result<()> {
        let (files, failures) = self.finish(task)?;
        ensure!(files > 0 && failures == 0, "{task}: {files} files, {failures} failures\n{}", self.logs()?);
        Ok(())
    }

    fn on_both(&self, script: &str) -> anyhow::Result<String> {
        Ok(self.0.run(0, script)? + &self.0.run(1, script)?)
    }

    fn logs(&self) -> anyhow::Result<String> {
        self.on_both("tail -n 20 /var/log/glusterfs/v-rebalance.log || true")
    }

    /// The locks on all bricks of the test volume, from their statedumps, to diagnose a rebalance that hangs.
    fn locks(&self) -> anyhow::Result<String> {
        self.on_both(
            "kill -USR1 $(cat /run/gluster/vols/v/*-b?.pid); sleep 2
            grep -hE '^path=|domain.domain=|ACTIVE|BLOCKED' /run/gluster/*.dump.* | grep -B2 -E 'ACTIVE|BLOCKED' || true",
        )
    }

    /// Rebalances the test volume over all replica pairs, then drains the first pair with `remove-brick`.
    fn spread_and_drain(&self) -> anyhow::Result<()> {
        self.volume("rebalance v start force")?;
        self.succeed("rebalance v")?;
        self.volume(&format!("{} start", removal()))?;
        self.succeed(&removal())
    }

    /// Runs `remove-brick commit` for the test volume's first replica pair, and checks that no brick has
    /// leftovers of a migration.
    fn commit(&self) -> anyhow::Result<()> {
        self.volume(&format!("{} commit", removal()))?;
        let left = self.on_both(
            "getfattr -hR -m dht.migration /srv/b?/* 2>/dev/null; find /srv/b?/* -type f -perm -3000",
        )?;
        ensure!(left.is_empty(), "left on bricks:\n{left}");
        Ok(())
    }

    /// Runs `work`, which drains the test volume's first replica pair, while the load generator `load.py`
    /// runs on each mount in `loads` with the given arguments. Then commits the removal and verifies the
    /// files.
    fn under_load(
        &self,
        loads: &[(&str, &str)],
        work: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        std::fs::write(directory.path().join("load.py"), include_str!("rebalance/load.py"))?;
        let expected = std::thread::scope(|scope| {
            let start = |&(mount, words): &(&str, &str)| {
                let line = format!(
                    "cd {}; python3 load.py /mnt/{mount}/{mount} {mount} {words}",
                    directory.path().display()
                );
                let load = scope.spawn(move || self.0.run_at_client(&line));
                while !directory.path().join(mount).exists() && !load.is_finished() {
                    std::thread::sleep(std::time::Duration::from_millis(100));
                }
                load
            };
            let running: Vec<_> = loads.iter().map(start).collect();
            let worked = work();
            loads.iter().for_each(|(mount, _)| drop(std::fs::remove_file(directory.path().join(mount))));
            worked.and(
                running
                    .into_iter()
                    .map(|load| load.join().expect("no panic"))
                    .collect::<anyhow::Result<Vec<_>>>(),
            )
        });
        let warnings = "grep -E ' (WARN|ERROR|W|E) ' /var/log/glusterfs/*.log | tail -n 30";
        let expected = expected.with_context(|| self.0.run_at_client(warnings).unwrap_or_default())?;
        self.commit()?;
        for ((mount, _), expected) in loads.iter().zip(expected) {
            let script = "for f in $(ls); do echo $(md5sum < $f | cut -c-32) $(stat -c %a $f) $f; done";
            same(&self.run_on_upstream_mount(&format!("cd {mount}; {script}"))?, &expected, mount)?;
        }
        Ok(())
    }
}

fn removal() -> String {
    format!("remove-brick v {}", pair(0))
}

pub(super) fn same(found: &str, expected: &str, what: &str) -> anyhow::Result<()> {
    let only = |one: &str, other: &str| {
        one.lines().filter(|line| other.lines().all(|known| known != *line)).collect::<Vec<_>>().join("\n")
    };
    ensure!(
        found == expected,
        "{what}: found\n{}\ninstead of\n{}",
        only(found, expected),
        only(expected, found)
    );
    Ok(())
}

fn every_kind_of_file(bricks: Implementation) -> anyhow::Result<()> {
    let site = Site::new("replica 2", bricks)?;
    site.run_on_upstream_mount(include_str!("rebalance/tree.sh"))?;
    let before = site.run_on_upstream_mount(DESCRIBE)?;
    let names = site.run_on_upstream_mount("find tree | xargs")?;
    site.add(2, bricks)?;
    site.spread_and_drain()?;
    site.commit()?;
    same(&site.run_on_upstream_mount(DESCRIBE)?, &before, "after remove-brick")?;
    site.add(3, bricks)?;
    site.volume("rebalance v start force")?;
    site.succeed("rebalance v")?;
    // By name before any listing: in a committed layout the client asks the hashed subvolume only.
    site.run_on_upstream_mount(&format!("stat {names}"))?;
    same(&site.run_on_upstream_mount(DESCRIBE)?, &before, "tree")?;
    same(&site.0.run(0, "cat /srv/b[123]/tree/a/sticky? | sort | xargs")?, "1 2 3 4 5 6\n", "mode 1000")?;
    let filled = site.on_both("find /srv/b?/tree -name 'sparse*' -printf '%k %p\\n' | awk '$1 > 64'")?;
    ensure!(filled.is_empty(), "holes were filled:\n{filled}");
    Ok(())
}

fn under_both_clients(replicas: &str, bricks: Implementation) -> anyhow::Result<()> {
    let site = Site::new(replicas, bricks)?;
    // These layouts leave out the new pair.
    site.run_on_upstream_mount("mkdir v real")?;
    site.add(2, bricks)?;
    site.0.mount("v", Implementation::Lockstep)?;
    site.mount_real("real")?;
    site.under_load(&[("v", "appends names lists"), ("real", "appends names retries")], || {
        site.spread_and_drain()
    })
}

/// Checks that rebalance and self-heal do not deadlock. A file being written is dirty, so a crawl queues for
/// its lock behind the rebalance, which is about to unlink it. The test runs crawls continuously, and marks
/// every migrating file dirty.
fn beside_a_healer() -> anyhow::Result<()> {
    const DISTURB: &str = "set +e; while sleep 0.02; do
        find /srv/b0/tree -type f -perm -3000 -exec setfattr -n trusted.afr.dirty -v 0x000000010000000000000000 {} +
        gluster volume heal v full
    done > /dev/null 2>&1 &";
    let site = Site::new("replica 2", Implementation::GlusterFs)?;
    site.run_on_upstream_mount("mkdir tree; for n in $(seq 40); do head -c 2M /dev/urandom > tree/$n; done")?;
    let before = site.run_on_upstream_mount(DESCRIBE)?;
    site.0.run(0, DISTURB)?;
    site.volume(&format!("{} start", removal()))?;
    site.succeed(&removal())?;
    same(&site.run_on_upstream_mount(DESCRIBE)?, &before, "tree")
}

/// Tests that files can migrate away and back while both clients keep them open and idle: later writes must
/// still reach the files.
fn there_and_back() -> anyhow::Result<()> {
    use std::io::Write;
    let site = Site::new("replica 2", Implementation::Lockstep)?;
    site.0.mount("v", Implementation::Lockstep)?;
    site.mount_real("real")?;
    let create = |number: usize| {
        std::fs::File::create(site.0.mounted(["v", "real"][number % 2]).join(number.to_string()))
    };
    let files = (0..16).map(create).collect::<Result<Vec<_>, _>>()?;
    site.volume(&format!("{} start", removal()))?;
    site.succeed(&removal())?;
    site.volume(&format!("{} stop", removal()))?;
    let back = format!("remove-brick v {}", pair(1));
    site.volume(&format!("{back} start"))?;
    site.succeed(&back)?;
    for (number, mut file) in files.into_iter().enumerate() {
        writeln!(file, "{number}")?;
        file.sync_all()?;
    }
    site.run_on_upstream_mount("for n in $(seq 0 15); do grep -x $n $n; done").map(drop)
}

/// Tests `remove-brick` of a replica pair while upstream's client writes to sharded files, whose size is a
/// counter in an xattr of the first shard.
fn shards() -> anyhow::Result<()> {
    let site = Site::new("replica 2", Implementation::Lockstep)?;
    site.volume("set v features.shard on")?;
    site.volume("set v features.shard-block-size 4MB")?;
    site.add(2, Implementation::Lockstep)?;
    site.mount_real("real")?;
    site.under_load(&[("real", "")], || {
        site.volume(&format!("{} start", removal())).and_then(|_| site.succeed(&removal()))
    })
}

/// A test script that suspends the first server's rebalance process while it is copying a file off the first
/// replica pair (migration phase 1), and sets `$mover` to its pid.
const STOP_REBALANCE_IN_PHASE_ONE: &str =
    "is_copying() { find /srv/b0/* -type f -perm -3000 2>/dev/null | grep -q .; }
    while :; do
        grep -qx status=1 /var/lib/glusterd/vols/v/node_state.info
        if mover=$(cat /var/lib/glusterd/vols/v/rebalance/*.pid) && is_copying && kill -STOP $mover; then
            if is_copying; then break; fi
            kill -CONT $mover
        fi
        sleep 0.02
    done";

/// Tests that a migration survives killing the rebalance process, `glusterd`, a source brick and a
/// destination brick in the middle of a file, while both clients write.
fn survives_kills() -> anyhow::Result<()> {
    let site = Site::new("replica 2", Implementation::Lockstep)?;
    site.volume("set v cluster.rebal-throttle lazy")?;
    site.0.mount("v", Implementation::Lockstep)?;
    site.mount_real("real")?;
    site.under_load(&[("v", ""), ("real", "")], || {
        site.volume(&format!("{} start", removal()))?;
        site.0.run(0, &format!("{STOP_REBALANCE_IN_PHASE_ONE}; kill -9 $mover"))?;
        for brick in ["b0", "b1"] {
            site.0.run(0, &format!("sleep 3; {STOP_REBALANCE_IN_PHASE_ONE}; kill -9 $(cat /run/gluster/vols/v/*-{brick}.pid); kill -CONT $mover"))?;
            site.0.wait_for(0, "gluster volume status v | grep -q ' N  '")?;
            site.volume("start v force")?;
        }
        site.0.run(0, &format!("{STOP_REBALANCE_IN_PHASE_ONE}; kill -9 $mover $(cat /run/glusterd.pid)"))?;
        site.0.wait_for(0, "! kill -0 $(cat /run/glusterd.pid)")?;
        site.0.start_glusterd(0, Implementation::Lockstep)?;
        site.succeed(&removal())
    })
}

fn stops_and_estimates() -> anyhow::Result<()> {
    let site = Site::new("replica 2", Implementation::Lockstep)?;
    site.volume("set v cluster.rebal-throttle lazy")?;
    site.run_on_upstream_mount("mkdir tree; for n in $(seq 400); do echo $n > tree/$n; done")?;
    let before = site.run_on_upstream_mount(DESCRIBE)?;
    site.volume(&format!("{} start", removal()))?;
    site.0.wait_for(0, &format!("gluster volume {} status | grep 'time left .* 0:..:..$'", removal()))?;
    site.0.run(0, STOP_REBALANCE_IN_PHASE_ONE)?;
    for words in [format!("{} commit", removal()), format!("add-brick v {} force", pair(2)), "stop v".into()]
    {
        site.volume(&format!("{words} 2>&1 | grep 'failed: .* is in progress'"))?;
    }
    site.0.run(0, "kill -CONT $(cat /var/lib/glusterd/vols/v/rebalance/*.pid)")?;
    site.volume(&format!("{} stop | grep 'localhost .* stopped'", removal()))?;
    site.0.wait_for(
        0,
        "! find /srv/b0/tree -perm -3000 | grep . && ! ls /var/lib/glusterd/vols/v/rebalance/*.pid",
    )?;
    same(&site.run_on_upstream_mount(DESCRIBE)?, &before, "after stop")?;
    site.volume("rebalance v start")?;
    site.succeed("rebalance v")?;
    same(&site.run_on_upstream_mount(DESCRIBE)?, &before, "after rebalance")
}

/// Checks that `remove-brick` does not migrate a file on which an application holds a POSIX lock, and that
/// `remove-brick commit` is refused until the file has been migrated.
fn refuses_to_lose_a_file() -> anyhow::Result<()> {
    let site = Site::new("replica 2", Implementation::Lockstep)?;
    site.0.mount("v", Implementation::Lockstep)?;
    site.0.run_at_client("cd /mnt/v; mkdir tree; for n in $(seq 12); do echo $n > tree/$n; done")?;
    let before = site.run_on_upstream_mount(DESCRIBE)?;
    let name = site.0.run(0, "cd /srv/b0; ls tree/* | head -1")?;
    let locked = std::fs::File::options().write(true).open(site.0.mounted("v").join(name.trim()))?;
    rustix::fs::fcntl_lock(&locked, rustix::fs::FlockOperation::LockExclusive)?;
    site.volume(&format!("{} start", removal()))?;
    ensure!(site.finish(&removal())?.1 == 1, "not one failure:\n{}", site.logs()?);
    site.volume(&format!(
        "{} commit 2>&1 | grep 'failed: /srv/b0/{} has not been migrated'",
        removal(),
        name.trim()
    ))?;
    drop(locked);
    site.volume(&format!("{} stop", removal()))?;
    site.volume(&format!("{} start", removal()))?;
    site.succeed(&removal())?;
    site.commit()?;
    same(&site.run_on_upstream_mount(DESCRIBE)?, &before, "tree")
}
