//! Tests volfiles and mount options found in real deployments, compared with upstream's client.

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::container_pool::Pool;

use super::mounting::{call, logs, start_pool};
use super::pair;
use crate::scenario::Scenario;
use crate::suites::gluster_servers::{GlusterContext, scenario};

pub const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("volfile-unservable", true, |_| unservable()),
    scenario("volfile-tuning", false, |_| tuning()),
    scenario("volfile-old-op-version", false, |_| old_op_version()),
    scenario("volfile-strict-locks", false, |_| strict_locks()),
    scenario("mount-option-classes", false, |_| call(&start_pool(&[Lockstep; 2])?, "option_classes")),
    scenario("mount-file-capabilities", false, |_| call(&start_pool(&[GlusterFs; 2])?, "file_capabilities")),
    scenario("mount-file-capabilities-on-ours", true, |_| {
        call(&start_pool(&[Lockstep; 2])?, "file_capabilities")
    }),
    scenario("mount-df", false, |_| df(GlusterFs)),
    scenario("mount-df-on-ours", false, |_| df(Lockstep)),
    scenario("mount-df-quota", false, |_| df_with_quota()),
    scenario("mount-ipv6", false, |_| ipv6(GlusterFs)),
    scenario("mount-ipv6-on-ours", false, |_| ipv6(Lockstep)),
];

fn gluster(pool: &Pool, command: &str) -> anyhow::Result<String> {
    pool.run(0, &format!("gluster --mode=script volume {command}"))
}

/// Kills the first server's brick at `path`.
fn kill_brick(pool: &Pool, path: &str) -> anyhow::Result<()> {
    let row = format!("gluster volume status v gluster-00-servers:{path} detail");
    pool.run(0, &format!("kill -9 $({row} | sed -n 's/^Pid *: //p')")).map(drop)
}

/// Tests that a live mount refuses I/O when compression is switched on, and recovers when it is switched off
/// again.
fn unservable() -> anyhow::Result<()> {
    let pool = start_pool(&[GlusterFs; 2])?;
    let lockstep = fixtures::program();
    pool.run_at_client(&format!("ln -s {} /run/bin/lockstep", lockstep.display()))?;
    std::thread::scope(|scope| {
        let checks = scope.spawn(|| call(&pool, "unservable_volfile"));
        for value in ["on", "off"] {
            while !checks.is_finished()
                && pool.run_at_client(&format!("test -e /run/compression-{value}")).is_err()
            {
                std::thread::sleep(std::time::Duration::from_millis(100));
            }
            gluster(&pool, &format!("set v network.compression {value}"))?;
        }
        checks.join().expect("no panic")
    })
}

/// Tests Lockstep's GlusterFS client on a volume with optional translators switched on, such as
/// `readdir-ahead`, `nl-cache` and `features.uss`.
fn tuning() -> anyhow::Result<()> {
    let pool = start_pool(&[GlusterFs; 2])?;
    pool.run_at_client(&format!("ln -s {} /run/bin/lockstep", fixtures::program().display()))?;
    for option in
        ["performance.readdir-ahead", "performance.parallel-readdir", "performance.nl-cache", "features.uss"]
    {
        gluster(&pool, &format!("set v {option} on"))?;
    }
    gluster(&pool, "set v ctime.noatime off")?;
    call(&pool, "tuned_volfile")
}

/// Tests a volume with an op-version below 3.9.0, whose volfile has neither `afr-pending-xattr` nor
/// `features/utime`.
fn old_op_version() -> anyhow::Result<()> {
    let pool = Pool::start(&[GlusterFs])?;
    pool.run(0, "gluster system:: uuid get")?;
    pool.stop_glusterd(0)?;
    pool.run(0, "sed -i s/^operating-version=.*/operating-version=30800/ /var/lib/glusterd/glusterd.info")?;
    pool.start_glusterd(0, GlusterFs)?;
    gluster(&pool, "create v replica 2 gluster-00-servers:/srv/a gluster-00-servers:/srv/b force")?;
    gluster(&pool, "set v cluster.self-heal-daemon off")?;
    gluster(&pool, "start v")?;
    pool.run(0, "! grep -E 'afr-pending-xattr|utime' /var/lib/glusterd/vols/v/v.tcp-fuse.vol")?;
    pool.mount("v", Lockstep)?;
    pool.run_at_client(
        "echo old > /mnt/v/f; before=$(stat -c %y /mnt/v/f); sleep 1.1
        mkdir /mnt/real; glusterfs -s gluster-00-servers --volfile-id v /mnt/real
        echo odd 1<> /mnt/real/f; umount /mnt/real; sleep 1.1; test \"$(stat -c %y /mnt/v/f)\" != \"$before\"",
    )
    .context("a write of the original's client leaves the mtime as it was")?;
    kill_brick(&pool, "/srv/a")?;
    pool.run_at_client("echo new | dd of=/mnt/v/f conv=notrunc,fsync && umount /mnt/v")?;
    let marks = pool.run(0, "getfattr --absolute-names -d -m trusted.afr -e hex /srv/b/f")?;
    ensure!(marks.contains("trusted.afr.v-client-0=0x0000000") && !marks.contains("afr.="), "{marks}");
    gluster(&pool, "start v force")?;
    let lockstep = fixtures::program();
    let volfile = "/run/shd.vol";
    pool.run(0, &format!("sed '/self-heal-daemon off/d' /var/lib/glusterd/vols/v/v-shd.vol > {volfile}"))?;
    pool.wait_for(
        0,
        &format!("{} glfsheal v volfile-path {volfile} | grep 'entries: 1$'", lockstep.display()),
    )?;
    pool.run(0, &format!("{} glustershd -f {volfile} </dev/null >/dev/null 2>&1 &", lockstep.display()))?;
    pool.wait_for(0, "grep -x new /srv/a/f && grep -x new /srv/b/f")
}

/// Tests that with `strict-locks` a lock that was interrupted by a brick restart is lost, even if no other
/// client has taken it.
fn strict_locks() -> anyhow::Result<()> {
    let pool = Pool::start(&[GlusterFs])?;
    gluster(&pool, "create v gluster-00-servers:/srv/a force")?;
    gluster(&pool, "set v client.strict-locks on")?;
    gluster(&pool, "start v")?;
    pool.mount("v", Lockstep)?;
    let program = "exec 8>/mnt/v/plain 9>/mnt/v/locked; flock 9; touch /run/locked
        until [ -e /run/restarted ] && echo text >&8; do sleep 0.1; done; ! echo text >&9";
    std::thread::scope(|scope| {
        let program = scope.spawn(|| pool.run_at_client(program));
        pool.run_at_client("until [ -e /run/locked ]; do sleep 0.1; done")?;
        kill_brick(&pool, "/srv/a")?;
        pool.wait_for(0, "gluster volume start v force && gluster volume status v | grep '^Brick.* Y '")?;
        pool.run_at_client("touch /run/restarted")?;
        program.join().expect("no panic").map(drop).with_context(|| logs(&pool))
    })
}

/// Waits until upstream's client and ours report the same block and inode counts for `path`, and returns the
/// size in MiB.
fn same_df(pool: &Pool, path: &str) -> anyhow::Result<u64> {
    same_figures(pool, "%S %b %f %a %c %d %l", path)
}

/// Waits until `stat -f` with the format `figures` prints the same for `path` on a Lockstep mount and on a
/// GlusterFS mount of the volume. Returns the file system's size in MiB.
fn same_figures(pool: &Pool, figures: &str, path: &str) -> anyhow::Result<u64> {
    let script = format!(
        "figures() {{ stat -f -c '{figures}' /mnt/$1/{path}; }}
        for try in $(seq 100); do [ \"$(figures v)\" = \"$(figures real)\" ] && break; sleep 0.1; done
        figures v; figures real"
    );
    let stdout = pool.run_at_client(&script)?;
    let lines: Vec<&str> = stdout.lines().collect();
    ensure!(
        matches!(lines[..], [ours, real] if ours == real),
        "ours, then the original's, for `{path}`:\n{stdout}"
    );
    let numbers: Vec<u64> = lines[0].split(' ').flat_map(str::parse).collect();
    Ok((numbers[0] * numbers[1]) >> 20)
}

fn mount_both(pool: &Pool, source: &str) -> anyhow::Result<()> {
    let ours = fixtures::program();
    let source = format!("gluster-00-servers:/{source}");
    let line = format!(
        "for at in /mnt/v /mnt/real; do if mountpoint -q $at; then umount $at; fi; mkdir -p $at; done
        {} mount.glusterfs {source} /mnt/v; mount -t glusterfs {source} /mnt/real",
        ours.display()
    );
    pool.run_at_client(&line).map(drop)
}

/// Compares df(1) on two arbiter replica sets. The first has data bricks of 200 and 100 MiB; those of the
/// second share a disk of 300 MiB.
fn df(servers: Implementation) -> anyhow::Result<()> {
    let pool = Pool::start(&[servers])?;
    pool.run(
        0,
        "cd /srv; for mib in 200 100 300 30; do
            mkdir $mib; truncate -s ${mib}M $mib.img; mkfs.ext4 -qF -b 4096 -O ^has_journal $mib.img; mount -o loop $mib.img $mib
        done",
    )?;
    let bricks = ["200/a", "100/a", "30/a", "300/a", "300/b", "30/b"]
        .map(|path| format!("gluster-00-servers:/srv/{path}"));
    gluster(&pool, &format!("create v replica 3 arbiter 1 {} force", bricks.join(" ")))?;
    gluster(&pool, "set v storage.reserve 10")?;
    gluster(&pool, "start v")?;
    pool.wait_for(0, "[ $(gluster volume status v | grep -c ' Y ') -ge 6 ]")?;
    mount_both(&pool, "v")?;
    pool.run_at_client(
        "cd /mnt/v; mkdir sub; for n in 1 2 3 4 5 6; do head -c 1M /dev/zero > sub/$n; done; sync sub/*",
    )?;
    let whole = same_df(&pool, "")?;
    ensure!((225..=250).contains(&whole), "{whole} MiB, not 100 and half of 300");
    for path in ["sub", "sub/1", "sub/2", "sub/3"] {
        ensure!(same_df(&pool, path)? == whole, "another size for {path}");
    }
    mount_both(&pool, "v/sub")?;
    ensure!(same_df(&pool, "")? == whole, "another size for a mounted subdirectory");
    kill_brick(&pool, "/srv/100/a")?;
    let size = same_df(&pool, "")?;
    ensure!((320..=350).contains(&size), "{size} MiB without the smallest brick");
    kill_brick(&pool, "/srv/200/a")?;
    let size = same_df(&pool, "")?;
    ensure!((135..=150).contains(&size), "{size} MiB without the first subvolume");
    Ok(())
}

/// Checks that a directory's quota, which upstream's bricks report, appears as its size.
fn df_with_quota() -> anyhow::Result<()> {
    let pool = Pool::joined(&[GlusterFs; 2])?;
    gluster(&pool, &format!("create v {} force", pair(0)))?;
    gluster(&pool, "start v")?;
    gluster(&pool, "quota v enable")?;
    mount_both(&pool, "v")?;
    pool.run_at_client("mkdir /mnt/real/sub; touch /mnt/real/sub/f")?;
    // Free inodes are those of any one brick.
    let size = |path: &str| same_figures(&pool, "%S %b %f %a", path);
    gluster(&pool, "quota v limit-usage /sub 50MB")?;
    ensure!(size("sub")? == 50, "the quota is not the directory's size");
    mount_both(&pool, "v/sub")?;
    ensure!(size("")? == 50 && size("f")? == 50, "the quota is not the mount's size");
    Ok(())
}

/// Mounts from servers, backup servers and bricks that have only IPv6 addresses. The client's own address
/// serves as a dead server.
///
/// GlusterFS 11 takes the last group of a server's address for a port. The test checks that its bricks and its
/// client fail for that reason, and gives them a host name instead.
fn ipv6(servers: Implementation) -> anyhow::Result<()> {
    const ADD_NAME: &str = "echo fd00::1 six >> /etc/hosts";
    let needs_name = super::super::gluster_servers::version::major()? >= 11;
    let pool = Pool::start(&[servers])?;
    pool.stop_glusterd(0)?;
    pool.run(
        0,
        "ip addr add fd00::1/64 dev eth3 nodad
        sed -i '/address-family/d; /end-volume/i option transport.address-family inet6' /etc/glusterfs/glusterd.vol",
    )?;
    pool.start_glusterd(0, servers)?;
    pool.run(0, ADD_NAME)?;
    pool.run_at_client(ADD_NAME)?;
    if needs_name && servers == GlusterFs {
        gluster(&pool, "create literal fd00::1:/srv/literal force")?;
        pool.run(
            0,
            "! gluster volume start literal && grep -q 'host fd00:$' /var/log/glusterfs/bricks/*literal.log",
        )?;
    }
    gluster(&pool, &format!("create v {}:/srv/a force", if needs_name { "six" } else { "fd00::1" }))?;
    gluster(&pool, "start v")?;
    pool.run_at_client("ip addr add fd00::100/64 dev eth2 nodad; mkdir /mnt/v")?;
    let ours = format!("{} mount.glusterfs", fixtures::program().display());
    let family = "xlator-option=transport.address-family=inet6";
    for (source, options, is_original_too) in [
        ("fd00::1", family.to_owned(), true),
        ("fd00::100", format!("{family},backup-volfile-servers=[fd00::100]:[fd00::1]"), true),
        ("fd00::100", format!("{family},backupvolfile-server=fd00::1"), true),
        ("fd00::100,fd00::1", family.to_owned(), true),
        ("six", family.to_owned(), true),
        ("[fd00::1]", "rw".to_owned(), false),
        ("fd00::100", "backup-volfile-servers=fd00::1".to_owned(), false),
    ] {
        for helper in [&*ours].into_iter().chain(is_original_too.then_some("/sbin/mount.glusterfs")) {
            let mount = format!("{helper} '{source}:/v' /mnt/v -o '{options}'");
            if needs_name && helper != ours && source != "six" {
                pool.run_at_client(&format!(
                    ": > /var/log/glusterfs/mnt-v.log; ! {mount} && grep -q 'host fd00:$' /var/log/glusterfs/mnt-v.log"
                ))?;
                continue;
            }
            pool.run_at_client(&format!(
                "{mount} && mountpoint /mnt/v && echo line >> /mnt/v/f && umount /mnt/v"
            ))?;
        }
    }
    pool.run(0, &format!("[ $(wc -l < /srv/a/f) = {} ]", if needs_name { 8 } else { 12 })).map(drop)
}
