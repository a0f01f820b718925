//! A primary pool with the volume `v`, and a secondary of one server with the volume `s`.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{self, GlusterFs};
use fixtures::container_pool::Pool;

/// All that must arrive. GlusterFS's own copies have other mtimes on directories and links, and an internal directory.
const LISTING: &str = r"find . -mindepth 1 ! -name '.glusterfs-anon*' -printf '%p %y %m %U:%G %l' \( -type f -printf ' %n %s %T@' -o -true \) -printf '\n' | sort
find . -type f -print0 | sort -z | xargs -0r cksum
find . -mindepth 1 -print0 | sort -z | xargs -0r getfattr -h -d -e hex -m '^user\.'";

const ARRIVAL_TIME_MAX: Duration = Duration::from_secs(60);

pub struct Sites {
    pool: Pool,
    secondary: usize,
    /// GlusterFS begins the session, and copies with tar(1).
    has_whole_seconds: bool,
    /// All bricks share a file system, so a dispersed primary is larger than the secondary.
    needs_force: bool,
}

impl Sites {
    /// Each of the primary's servers has two bricks.
    pub fn start(
        primary: &[Implementation],
        secondary: Implementation,
        geometry: &str,
        options: &[&str],
    ) -> anyhow::Result<Self> {
        let pool = Pool::start(&[primary, &[secondary]].concat())?;
        let count = primary.len();
        pool.join(count)?;
        pool.start_sshd(count + 1)?;
        let bricks: String = (0..2 * count)
            .map(|at| format!("gluster-{:02}-servers:/srv/b{} ", at % count, at / count))
            .collect();
        let pair = format!("gluster-{count:02}-servers:/srv/b0 gluster-{count:02}-servers:/srv/b1");
        for (server, volume, layout) in [(0, "v", format!("{geometry} {bricks}")), (count, "s", pair)] {
            let settings: String =
                options.iter().map(|option| format!("gluster volume set {volume} {option} && ")).collect();
            pool.run(server, &format!("gluster --mode=script volume create {volume} {layout} force && {settings} gluster volume start {volume}"))?;
        }
        pool.mount("v", primary[0])?;
        Ok(Self {
            pool,
            secondary: count,
            has_whole_seconds: matches!(primary[0], GlusterFs),
            needs_force: geometry.starts_with("disperse"),
        })
    }

    pub const fn pool(&self) -> &Pool {
        &self.pool
    }

    /// The number of the secondary's server.
    pub const fn secondary(&self) -> usize {
        self.secondary
    }

    /// A command of the session, without its last words.
    pub fn command(&self) -> String {
        format!("gluster --mode=script volume geo-replication v gluster-{:02}-servers::s", self.secondary)
    }

    pub fn session(&self, words: &str) -> anyhow::Result<String> {
        self.pool.run(0, &format!("{} {words}", self.command()))
    }

    pub fn begin(&self) -> anyhow::Result<()> {
        self.pool.run(0, "gluster system:: execute gsec_create")?;
        self.session(if self.needs_force { "create push-pem force" } else { "create push-pem" })?;
        // GlusterFS pushes the keys from a hook, after the command has returned.
        self.pool.wait_for(self.secondary, "grep -q gsyncd /run/home/.ssh/authorized_keys")?;
        if self.has_whole_seconds {
            // With rsync 3.5 it leaves all files empty.
            self.session("config sync-method tarssh")?;
        }
        self.session("start").map(drop)
    }

    /// The bytes that the secondary has received from the primary's site.
    pub fn received_bytes(&self) -> anyhow::Result<u64> {
        Ok(self.pool.run(self.secondary, "awk '/eth2:/ { print $2 }' /proc/net/dev")?.trim().parse()?)
    }

    /// Waits for a checkpoint that is set on `server`, with the session's `command`.
    pub fn await_checkpoint(&self, server: usize, command: &str) -> anyhow::Result<()> {
        let script = format!(
            "{command} config checkpoint now
             for _ in $(seq 80); do sleep 1; {command} status detail >/run/status && grep -q ' Yes ' /run/status && ! grep -q ' No ' /run/status && exit; done
             set +e; cat /run/status; {} status; tail /var/log/glusterfs/geo-replication/*/gsyncd.log /var/log/glusterfs/glusterd.log; exit 1",
            fixtures::program().display()
        );
        self.pool.run(server, &script).map(drop)
    }

    /// Compares both volumes through new mounts of GlusterFS's client.
    pub fn compare(&self) -> anyhow::Result<()> {
        self.pool.mount_at("v", "/mnt/primary", GlusterFs)?;
        // GlusterFS's client creates a missing shard when it reads it, and ends the file there if it cannot.
        let protect = |value: &str| {
            self.pool.run(self.secondary, &format!(
            "! gluster volume get s features.shard | grep -q ' on' || gluster volume set s features.read-only {value}"
        ))
        };
        protect("off; sleep 1")?;
        self.mount_secondary("/mnt/secondary")?;
        let listing = if self.has_whole_seconds { LISTING.replace("%T@", "%Ts") } else { LISTING.to_owned() };
        // The errors of a listing are compared too, because a secondary that lags can lose a file meanwhile.
        let outcome = self.pool.run_at_client(&format!(
            "for site in primary secondary; do (cd /mnt/$site; {listing}) >/run/$site 2>&1 || echo failed >>/run/$site; umount /mnt/$site; done
             diff /run/primary /run/secondary | head -30; wc -l </run/primary"
        ))?;
        protect("on")?;
        let lines: u32 = outcome.trim().parse().with_context(|| format!("the volumes differ:\n{outcome}"))?;
        ensure!(lines > 0, "the volumes are empty");
        Ok(())
    }

    pub fn mount_secondary(&self, at: &str) -> anyhow::Result<()> {
        self.pool
            .run_at_client(&format!(
                "mkdir -p {at}; mount -t glusterfs gluster-{:02}-servers:/s {at} && ls {at}",
                self.secondary
            ))
            .map(drop)
    }

    /// For a session that GlusterFS runs. One of its workers sometimes hears of no new changelog until it is restarted.
    pub fn await_arrival(&self) -> anyhow::Result<()> {
        self.await_equality().or_else(|_| {
            println!("    restarting GlusterFS's session, which has not caught up");
            self.session("stop")?;
            self.session("start")?;
            self.await_equality()
        })
    }

    /// GlusterFS can report a checkpoint as completed before the data has arrived.
    fn await_equality(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + ARRIVAL_TIME_MAX;
        loop {
            match self.compare() {
                Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_secs(2)),
                compared => return compared,
            }
        }
    }

    pub fn check_arrival(&self) -> anyhow::Result<()> {
        self.await_checkpoint(0, &self.command())?;
        self.compare()
    }
}
