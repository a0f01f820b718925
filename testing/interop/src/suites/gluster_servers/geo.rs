//! Geo-replication: what arrives and how soon, faults, a failover, and a session that changes hands.

mod access;
mod last_copies;
mod overwriting;
mod sites;
mod stamps;

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::subprocess::{output, words};

use super::{GlusterContext, NEEDS};
use crate::scenario::{Need, Scenario};
use sites::Sites;

const fn scenario(
    name: &'static str,
    run: fn(&mut GlusterContext) -> anyhow::Result<()>,
) -> Scenario<GlusterContext> {
    Scenario {
        name,
        quick: false,
        needs: &[Need::All(NEEDS), Need::Path("/usr/sbin/sshd"), Need::Program("rsync")],
        run,
    }
}

const SHARDS: &[&str] = &["features.shard on", "features.shard-block-size 4MB"];

pub const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("geo-of-replicas", |_| arrives(Lockstep, "replica 3", &[])),
    scenario("geo-of-fragments-to-the-original", |_| arrives(GlusterFs, "disperse 3 redundancy 1", &[])),
    scenario("geo-of-shards-to-the-original", |_| arrives(GlusterFs, "replica 3 arbiter 1", SHARDS)),
    scenario("geo-through-faults-of-replicas", |_| through_faults("replica 3", SHARDS)),
    scenario("geo-through-faults-of-fragments", |_| through_faults("disperse 3 redundancy 1", &[])),
    scenario("geo-access-of-an-account-with-a-certificate", |_| account_and_tls()),
    scenario("geo-access-of-an-admitted-account", |_| access::admitted_account()),
    scenario("geo-access-with-tls-on-either-site", |_| access::tls_on_either_site()),
    scenario("geo-access-to-many-write-once-bricks", |_| access::many_write_once_bricks(Lockstep)),
    scenario("geo-access-to-many-write-once-bricks-of-the-original", |_| {
        access::many_write_once_bricks(GlusterFs)
    }),
    scenario("geo-access-through-another-gateway", |_| access::lost_gateway()),
    scenario("geo-access-after-a-hand-back-of-the-secondary", |_| access::secondary_handed_back()),
    scenario("geo-failover-and-failback", |_| failover()),
    scenario("geo-lets-go-of-a-silent-primary", |_| silent_primary()),
    scenario("geo-halts-after-a-failover", |_| last_copies::halts_after_a_failover(Lockstep)),
    scenario("geo-halts-after-a-failover-to-the-original", |_| {
        last_copies::halts_after_a_failover(GlusterFs)
    }),
    scenario("geo-halts-after-a-write-to-the-secondary", |_| stamps::foreign_write()),
    scenario("geo-refuses-a-second-primary", |_| stamps::second_primary()),
    scenario("geo-repairs-its-secondary", |_| stamps::repairs()),
    scenario("geo-follows-a-new-brick-and-quota", |_| stamps::new_brick_and_quota()),
    scenario("geo-keeps-the-files-of-a-lost-disk", |_| last_copies::lost_disk()),
    scenario("geo-keeps-the-files-of-a-disk-lost-early", |_| last_copies::disk_lost_early()),
    scenario("geo-keeps-what-a-stale-replica-lacks", |_| last_copies::stale_replica()),
    scenario("geo-is-incomplete-without-the-good-replica", |_| last_copies::absent_replica()),
    scenario("geo-removes-what-goes-to-the-trash", |_| last_copies::trash()),
    scenario("geo-keeps-what-ignore-deletes-spares", |_| last_copies::ignored_deletes()),
    scenario("geo-keeps-sharded-files-whole", |_| last_copies::sharded_extras()),
    scenario("geo-whole-version-of-a-large-file", |_| overwriting::large_file()),
    scenario("geo-whole-version-under-a-slow-writer", |_| overwriting::slow_writer(false)),
    scenario("geo-whole-version-of-a-sharded-file", |_| overwriting::slow_writer(true)),
    scenario("geo-whole-version-of-new-and-overwritten-files", |_| overwriting::other_slow_writers()),
    scenario("geo-keeps-a-write-that-a-power-cut-undoes", |_| overwriting::undone_write()),
    scenario("geo-misses-nothing-of-a-removed-brick", |_| removed_brick()),
    scenario("geo-misses-nothing-of-a-deleted-session", |_| torn_file()),
    scenario("geo-by-the-original-to-a-secondary-that-is-taken-over", |_| secondary_taken_over()),
    scenario("geo-continues-a-large-file", |_| large_file()),
    scenario("geo-taken-over-and-handed-back", |_| there_and_back()),
];

const DELAY_MAX: Duration = Duration::from_secs(5);

/// The size of the file `large`. Steps that need not copy it must send less than a quarter.
const LARGE_BYTES: u64 = 32 << 20;

fn change(sites: &Sites, script: &str) -> anyhow::Result<String> {
    sites.pool().run_at_client(&format!("cd /mnt/v; {script}"))
}

fn fill(sites: &Sites) -> anyhow::Result<()> {
    change(sites, &format!("mkdir -p x/y/z; head -c {LARGE_BYTES} /dev/urandom >x/large; for n in $(seq 30); do seq $n >x/y/$n; done")).map(drop)
}

/// Returns how many changes it has made.
fn change_at_random(sites: &Sites, seed: u32, seconds: u32) -> anyhow::Result<u32> {
    let script = format!("python3 - {seed} {seconds} <<'END'\n{}END", include_str!("geo/changes.py"));
    Ok(change(sites, &script)?.trim().parse()?)
}

fn without_copying(sites: &Sites, step: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let before = sites.received_bytes()?;
    step()?;
    sites.check_arrival()?;
    check_sent_since(sites, before)
}

fn check_sent_since(sites: &Sites, before: u64) -> anyhow::Result<()> {
    let sent = sites.received_bytes()? - before;
    println!("    {} KiB sent, beside a file of {} KiB", sent >> 10, LARGE_BYTES >> 10);
    ensure!(sent < LARGE_BYTES / 4, "{sent} bytes were sent");
    Ok(())
}

fn arrives(secondary: Implementation, geometry: &str, options: &[&str]) -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep; 3], secondary, geometry, options)?;
    fill(&sites)?;
    sites.begin()?;
    sites.check_arrival().context("the first copy")?;
    let script = "mv x/y y; mv x y/z/x; ln y/z/x/large link; mv y/z/x/large y/1; echo new | dd of=link bs=1 seek=20000000 conv=notrunc
        truncate -s 200M sparse; echo end >>sparse; setfattr -n user.a -v b link; chown 5:6 y/2; chmod 4711 y/2; mkfifo pipe; ln -s y/3 symbolic";
    without_copying(&sites, || change(&sites, script).map(drop)).context("renames and links")?;
    let used: u64 = sites.pool().run(sites.secondary(), "du -s -B1 /srv | cut -f1")?.trim().parse()?;
    ensure!(used < 2 * LARGE_BYTES, "the secondary has filled holes: it uses {used} bytes");
    let mut longest = Duration::ZERO;
    for number in 0..8 {
        change(&sites, &format!("echo arrived >y/new{number}"))?;
        let begun = Instant::now();
        sites.pool().wait_for(sites.secondary(), &format!("grep -qs arrived /srv/b?/y/new{number}"))?;
        longest = longest.max(begun.elapsed());
    }
    println!("    the slowest change arrived after {longest:.1?}");
    ensure!(longest < DELAY_MAX, "a change took {longest:?}");
    change_at_random(&sites, 1, 5)?;
    sites.check_arrival().context("random changes")
}

fn through_faults(geometry: &str, options: &[&str]) -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep; 3], Lockstep, geometry, options)?;
    let pool = sites.pool();
    let secondary = sites.secondary();
    sites.begin()?;
    let outage = |seconds: u64| std::thread::sleep(Duration::from_secs(seconds));
    let kill_bricks = |server: usize, volume: &str| {
        pool.run(server, &format!("pkill -9 -x glusterfsd; sleep 4; gluster volume start {volume} force"))?;
        pool.wait_for(server, &format!("! gluster volume status {volume} | grep '^Brick' | grep -q ' N '"))
    };
    let faults = || {
        for (server, seconds) in [(0, 2), (1, 20), (2, 20)] {
            kill_bricks(server, "v")?;
            pool.run(
                server,
                "if pgrep -x ssh; then pkill -9 -x ssh; fi; sleep 2; kill -9 $(cat /run/glusterd.pid)",
            )?;
            outage(seconds);
            pool.start_glusterd(server, Lockstep)?;
            kill_bricks(secondary, "s")?;
            outage(4);
        }
        let link = |state: &str| {
            output(&mut words(&format!("ip link set {} {state}", pool.port("gluster-03", "eth2"))))
        };
        link("down")?;
        pool.run(0, "sleep 10")?;
        let status = format!("{} status | grep -q 'is [0-9]* s behind'", fixtures::program().display());
        pool.wait_for(
            0,
            &format!("for n in 0 1 2; do ssh gluster-0$n-servers \"{status}\" && exit; done; exit 1"),
        )?;
        link("up").map(drop)
    };
    let count = std::thread::scope(|scope| {
        let load = scope.spawn(|| change_at_random(&sites, 2, 100));
        faults()?;
        load.join().ok().context("the load has panicked")?
    })?;
    println!("    {count} changes");
    pool.run(0, "for _ in $(seq 30); do gluster volume heal v || true; sleep 2; gluster volume heal v info | grep -q 'entries: [^0]' || exit 0; done; gluster volume heal v info; exit 1")?;
    sites.check_arrival().with_context(|| {
        let reasons_for_keeping = "grep 'keeps an inode' /var/log/glusterfs/glusterd.log | tail -n 40";
        (0..3).map(|server| pool.run(server, reasons_for_keeping).unwrap_or_default()).collect::<String>()
    })
}

/// The account is not root's, and only the secondary's bricks demand TLS.
fn account_and_tls() -> anyhow::Result<()> {
    const CERTIFICATE: &str = "mount -t tmpfs ssl /etc/ssl; cd /etc/ssl; printf '%s' \"$pair\" >glusterfs.key
        openssl x509 -in glusterfs.key | tee glusterfs.pem >glusterfs.ca";
    let sites = Sites::start(&[Lockstep; 2], Lockstep, "replica 2", &[])?;
    let pool = sites.pool();
    let secondary = sites.secondary();
    fill(&sites)?;
    let pair = pool.run(
        0,
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=site -keyout /run/k -out /run/c 2>/dev/null; cat /run/k /run/c",
    )?;
    (0..=secondary)
        .try_for_each(|server| pool.run(server, &format!("pair='{pair}'; {CERTIFICATE}")).map(drop))?;
    let restart = |tls: &str| {
        let words = format!("'stop s' 'set s server.ssl {tls}' 'set s client.ssl {tls}' 'start s'");
        pool.run(
            secondary,
            &format!("for words in {words}; do gluster --mode=script volume $words || exit; done"),
        )
    };
    restart("on")?;
    pool.run(
        secondary,
        "echo 'geo:*:4000:4000::/run/geo:/bin/sh' >>/etc/passwd; mkdir /run/geo; chown 4000 /run/geo",
    )?;
    let keys = pool.run(0, "gluster system:: execute gsec_create >/dev/null; cat /var/lib/glusterd/geo-replication/common_secret.pem.pub")?;
    pool.run(
        secondary,
        &format!(
            "cd /var/lib/glusterd; mkdir -p geo-replication; echo '{keys}' >geo-replication/far.pub
             gluster system:: execute add_secret_pub geo geo-replication/far.pub; gluster volume set s features.read-only on"
        ),
    )?;
    let command = sites.command().replace(" gluster-", " geo@gluster-");
    pool.run(0, &format!("{command} create && {command} start"))?;
    sites.await_checkpoint(0, &command)?;
    pool.run(secondary, "pgrep -u geo sshd")?;
    pool.run(0, &format!("{command} stop"))?;
    restart("off")?;
    sites.compare()
}

/// Follows the manual.
fn failover() -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep; 2], Lockstep, "replica 2", &[])?;
    let pool = sites.pool();
    let secondary = sites.secondary();
    fill(&sites)?;
    sites.begin()?;
    sites.check_arrival()?;
    sites.mount_secondary("/mnt/s")?;
    pool.run_at_client("! touch /mnt/s/early")?;
    sites.session("stop")?;
    change(&sites, "echo only here >unsent; echo unsent version >x/y/3")?;

    pool.run(secondary, "gluster volume set s features.read-only off")?;
    pool.run_at_client("sleep 2; cd /mnt/s; mv x/y y; rm y/1; echo more >>y/2; echo new >new")?;

    let back = "gluster --mode=script volume geo-replication s gluster-00-servers::v";
    let before = pool.run(0, "stat -c '%i %y' /srv/b?/x/large")?;
    sites.session("delete")?;
    pool.run(secondary, &format!("gluster system:: execute gsec_create && ! {back} create push-pem && {back} create push-pem force && {back} start"))?;
    sites.await_checkpoint(secondary, back)?;
    pool.run(
        secondary,
        &format!("gluster volume set s features.read-only on && {back} stop && {back} delete"),
    )?;
    pool.run(0, "gluster volume set v features.read-only off")?;
    ensure!(pool.run(0, "stat -c '%i %y' /srv/b?/x/large")? == before, "the large file was replaced");
    change(
        &sites,
        "sleep 2; grep -q 'only here' .lockstep-geo-kept/*-unsent; grep -q 'unsent version' .lockstep-geo-kept/*-3; grep -q new new; rm -r .lockstep-geo-kept; echo again >>new",
    )?;
    without_copying(&sites, || sites.session("create force").and_then(|_| sites.session("start")).map(drop))
}

/// The bricks free a client's locks when its connection closes, which sshd does not do for a site that is lost.
fn silent_primary() -> anyhow::Result<()> {
    const CLIENTS: &str = "gluster volume status s clients >/run/status";
    let sites = Sites::start(&[Lockstep; 2], Lockstep, "replica 2", &[])?;
    let pool = sites.pool();
    let secondary = sites.secondary();
    sites.begin()?;
    sites.await_checkpoint(0, &sites.command())?;
    let addresses = "awk '/:[0-9]+ +[0-9]/ { print $1 }' /run/status";
    pool.run(secondary, &format!("{CLIENTS} && {addresses} >/run/former && test -s /run/former"))?;
    let senders: Vec<usize> =
        (0..secondary).filter(|server| pool.run(*server, "pgrep -x ssh").is_ok()).collect();
    ensure!(!senders.is_empty(), "no server has logged in to the secondary");
    for sender in &senders {
        pool.run(*sender, "pkill -STOP -x ssh")?;
    }
    // The session may log in again meanwhile, so only the former connections count.
    pool.wait_for(secondary, &format!("{CLIENTS} && ! grep -wFf /run/former /run/status"))?;
    for sender in &senders {
        pool.run(*sender, "pkill -CONT -x ssh")?;
    }
    change(&sites, "echo later >file")?;
    sites.check_arrival()
}

/// The link breaks when a new file, and then a change of all its blocks, has mostly arrived.
fn large_file() -> anyhow::Result<()> {
    const BYTES: u64 = 400 << 20;
    let sites = Sites::start(&[Lockstep], Lockstep, "", &[])?;
    fill(&sites)?;
    sites.begin()?;
    sites.check_arrival()?;
    // Overwritten bytes are sent twice: to the patch, and to the file.
    for (word, needed) in [("one", BYTES), ("two", 2 * BYTES)] {
        sites.session("pause")?;
        change(
            &sites,
            &format!(
                "yes {word} | dd of=image bs=1M count={} iflag=fullblock conv=notrunc,fsync; sleep 1",
                BYTES >> 20
            ),
        )?;
        let before = sites.received_bytes()?;
        sites.session("resume")?;
        let most = before + BYTES / 4 * 3;
        sites.pool().run(sites.secondary(), &format!(
            "for _ in $(seq 3000); do [ $(awk '/eth2:/ {{ print $2 }}' /proc/net/dev) -gt {most} ] && exec pkill -9 -f '^sshd: root'; sleep 0.02; done; exit 1"
        ))?;
        sites.await_checkpoint(0, &sites.command())?;
        let sent = sites.received_bytes()? - before;
        println!("    {} MiB sent for {} MiB", sent >> 20, BYTES >> 20);
        ensure!(sent < needed + BYTES / 2, "the copy has begun again");
        sites.compare()?;
    }
    Ok(())
}

/// The brick leaves with records that the session has not read.
fn removed_brick() -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep], Lockstep, "", &[])?;
    fill(&sites)?;
    sites.begin()?;
    sites.check_arrival()?;
    sites.session("pause")?;
    change(&sites, "for n in $(seq 20); do echo more >>x/y/$n; echo new >.glusterfs-backup$n; done")?;
    let remove = "gluster --mode=script volume remove-brick v gluster-00-servers:/srv/b1";
    sites.pool().run(0, &format!("{remove} start"))?;
    sites.pool().wait_for(0, &format!("{remove} status | grep -q completed && {remove} commit"))?;
    sites.session("resume")?;
    sites.check_arrival()
}

/// The session ends between the records of two writes, when the copy already has the size and mtime of the second.
fn torn_file() -> anyhow::Result<()> {
    let sites = Sites::start(&[Lockstep], Lockstep, "", &[])?;
    let pool = sites.pool();
    let secondary = sites.secondary();
    change(&sites, "yes | head -c 4M >image")?;
    sites.begin()?;
    sites.check_arrival()?;
    sites.session("stop")?;
    let write =
        |word: &str, offset: u32| format!("echo {word} | dd of=image bs=1 seek={offset} conv=notrunc,fsync");
    let filler = "for n in $(seq 1500); do : >$n-$(printf %0200d 0); done";
    change(
        &sites,
        &format!("{}; sleep 1; {filler}; sleep 1; {}", write("first", 0), write("second", 3 << 20)),
    )?;
    sites.session("start")?;
    pool.wait_for(secondary, "grep -qs first /srv/b?/image")?;
    sites.session("stop")?;
    pool.run(secondary, "! grep -qs second /srv/b?/image")
        .context("the session was not interrupted in time")?;
    for words in ["delete", "create force", "start"] {
        sites.session(words)?;
    }
    // The new session cannot tell whether the primary has been restored meanwhile, so it keeps the version that differs.
    last_copies::on_secondary(
        &sites,
        "[ \"$(cat /srv/b?/.lockstep-geo-kept/* | grep -ao -e first -e second)\" = first ]; rm -r /srv/b?/.lockstep-geo-kept",
    )?;
    sites.compare()
}

fn switch_bricks(sites: &Sites, verb: &str) -> anyhow::Result<()> {
    for brick in ["00-servers:/srv/b0", "01-servers:/srv/b0", "00-servers:/srv/b1", "01-servers:/srv/b1"] {
        sites.pool().run(0, &format!("gluster {verb} gluster-{brick} force"))?;
        sites.pool().wait_for(
            0,
            &format!("gluster volume status v gluster-{brick} clients | grep -q ^192.168.50.100:"),
        )?;
        change(sites, &format!("date +%N >>x/y/1; touch $(mktemp -u x/{verb}XXXXXX)"))?;
    }
    Ok(())
}

fn switch_servers(sites: &Sites, to: Implementation) -> anyhow::Result<()> {
    (0..2).try_for_each(|server| sites.pool().stop_glusterd(server))?;
    (0..2).try_for_each(|server| sites.pool().start_glusterd(server, to))?;
    if matches!(to, Lockstep) {
        sites.pool().run(0, "gluster adopt")?;
    }
    (0..2).try_for_each(|server| {
        sites.pool().wait_for(server, "[ $(gluster pool list | grep -c ' *Connected') = 2 ]")
    })
}

fn there_and_back() -> anyhow::Result<()> {
    let sites = Sites::start(&[GlusterFs; 2], GlusterFs, "replica 2", &[])?;
    let pool = sites.pool();
    sites.begin()?;
    let log = || {
        (0..2)
            .flat_map(|server| {
                pool.run(
                    server,
                    "grep -v 'Time Taken' /var/log/glusterfs/geo-replication/*/gsyncd.log | tail -n 40",
                )
            })
            .collect::<String>()
    };
    pool.wait_for(0, &format!("sleep 10; [ $({} status | grep -c 'Changelog Crawl') = 2 ]", sites.command()))
        .with_context(log)?;
    fill(&sites)?;
    sites.await_arrival().with_context(log).context("by GlusterFS")?;
    // GlusterFS's mark lies before its last changelog, so either program applies that one again.
    for _ in 0..2 {
        change(&sites, "for n in $(seq 8); do date +%N >>tick$n; done")?;
        sites.await_arrival().with_context(log).context("by GlusterFS")?;
    }
    let columns = || sites.session("status detail | grep -v '^ *$' | head -1 | tr -s ' '");
    let original = columns()?;
    without_copying(&sites, || {
        change(&sites, "mv x/y/2 two; echo late >late")?;
        switch_servers(&sites, Lockstep)?;
        (0..2).try_for_each(|server| pool.wait_for(server, "! pgrep -f 'gsyncd.p[y]'"))?;
        change(&sites, "mv x/large large; rm x/y/3").map(drop)
    })
    .context("from GlusterFS's bricks")?;
    ensure!(columns()? == original, "GlusterFS: {original}Lockstep: {}", columns()?);
    without_copying(&sites, || switch_bricks(&sites, "adopt")).context("from Lockstep's bricks")?;
    ensure!(
        pool.finish(0, "gluster hand-back")?.status != Some(0),
        "GlusterFS was given bricks without changelogs"
    );
    let before = sites.received_bytes()?;
    switch_bricks(&sites, "hand-back")?;
    pool.wait_for(0, "gluster hand-back")?;
    switch_servers(&sites, GlusterFs)?;
    change(&sites, "mv late later; echo back >back")?;
    // GlusterFS completes no checkpoint on an idle volume.
    sites.await_arrival().with_context(log).context("by GlusterFS again")?;
    check_sent_since(&sites, before)
}

/// GlusterFS's session continues through the takeover, and starts again afterwards.
fn secondary_taken_over() -> anyhow::Result<()> {
    let sites = Sites::start(&[GlusterFs], GlusterFs, "", &[])?;
    let pool = sites.pool();
    let secondary = sites.secondary();
    let log = || {
        let tail = |server| pool.run(server, "tail -n 40 /var/log/glusterfs/geo-replication*/*/gsyncd.log");
        [0, secondary].into_iter().flat_map(tail).collect::<String>()
    };
    sites.begin()?;
    pool.wait_for(0, &format!("sleep 10; [ $({} status | grep -c 'Changelog Crawl') = 2 ]", sites.command()))
        .with_context(log)?;
    change(&sites, "mkdir -p x/y/z; for n in $(seq 8); do date +%N >>tick$n; done")?;
    sites.await_arrival().with_context(log).context("to GlusterFS")?;
    pool.stop_glusterd(secondary)?;
    pool.start_glusterd(secondary, Lockstep)?;
    // As after `lockstep links enable gluster`.
    pool.run(secondary, "mount --bind /run/bin/gluster /usr/sbin/gluster && gluster adopt")?;
    pool.run(
        secondary,
        "for brick in b0 b1; do gluster adopt gluster-01-servers:/srv/$brick force || exit; done; sleep 5",
    )?;
    fill(&sites)?;
    sites.await_arrival().with_context(log).context("new files")?;
    sites.session("stop")?;
    change(
        &sites,
        "mv x/y/z z; mv x/large large; ln large link; ln -s z symbolic; rm x/y/3; echo more >>x/y/4; chmod 600 x/y/5",
    )?;
    sites.session("start")?;
    sites.await_arrival().with_context(log).context("after a restart")
}
