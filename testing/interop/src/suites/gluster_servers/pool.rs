//! Servers with a `glusterd` each, and a client's seat, on two networks as the tutorial has them: one for what servers tell each
//! other, one for clients.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tempfile::TempDir;

use super::volume::Maker;
use crate::container::Container;
use crate::lockstep;
use crate::program::{Finished, output, words};

/// Longer than anything that is typed takes: some commands of the original's wait for two minutes.
const SHELL_TIME_MAX: Duration = Duration::from_secs(180);

/// How long servers may take to find each other.
const PATIENCE: Duration = Duration::from_secs(30);

/// Pools so far: each has bridges of its own.
static NEXT: AtomicU16 = AtomicU16::new(0);

/// What a server or a client finds. `$1` is its host name, `$2` the file of everybody's names.
const FURNISH: &str = r#"hostname "$1"
mount -t tmpfs -o mode=755 run /run
mkdir -p /run/bin /run/lock /run/gluster /run/lib /run/etc/upper /run/etc/work
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work etc /etc
cp "$2" /etc/hosts
cp -a /var/lib/glusterd/groups /var/lib/glusterd/hooks /run/lib
mount --bind /run/lib /var/lib/glusterd
mount -t tmpfs -o mode=755 log /var/log
mkdir /var/log/glusterfs
mount -t tmpfs -o mode=755 mnt /mnt
ip link set lo up"#;

/// The servers `gluster-00`, `gluster-01` and so on: `gluster-00-servers` among each other, and for clients `gluster-00-clients`.
/// Each has a disk at /srv, of which a brick may be any folder. Dropping it ends everything.
pub struct Pool {
    number: u16,
    servers: Vec<Container>,
    client: Container,
    folder: TempDir,
}

impl Pool {
    /// Servers that do not know each other yet, with a `glusterd` of these makers.
    pub fn start(makers: &[Maker]) -> anyhow::Result<Self> {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let folder = tempfile::tempdir()?;
        let hosts = |of_servers: &str| {
            let lines = (0..makers.len()).map(|server| {
                format!(
                    "192.168.{of_servers}.{0} {1}-servers\n192.168.50.{0} {1}-clients\n",
                    server + 1,
                    name(server)
                )
            });
            format!("127.0.0.1 localhost\n{}", lines.collect::<String>())
        };
        let (for_servers, for_clients) = (folder.path().join("servers"), folder.path().join("clients"));
        std::fs::write(&for_servers, hosts("25"))?;
        // Clients reach servers by the names that bricks have, on their own network.
        std::fs::write(&for_clients, hosts("50"))?;
        for network in ["servers", "clients"] {
            let bridge = format!("p{number}-{network}");
            output(&mut words(&format!("ip link add {bridge} type bridge forward_delay 0 stp_state 0")))?;
            output(&mut words(&format!("ip link set {bridge} up")))?;
        }
        let servers: Result<_, _> = (0..makers.len())
            .map(|server| Container::start(FURNISH, &[&name(server), &for_servers.display().to_string()]))
            .collect();
        let client = Container::start(FURNISH, &["web0", &for_clients.display().to_string()])?;
        let pool = Self { number, servers: servers?, client, folder };
        pool.plug(&pool.client, "web0", "eth2", "clients", "192.168.50.100")?;
        for (server, maker) in makers.iter().enumerate() {
            let (container, name) = (&pool.servers[server], name(server));
            pool.plug(container, &name, "eth2", "servers", &format!("192.168.25.{}", server + 1))?;
            pool.plug(container, &name, "eth3", "clients", &format!("192.168.50.{}", server + 1))?;
            let disk = pool.folder.path().join(&name);
            output(Command::new("truncate").args(["-s", "1G"]).arg(&disk))?;
            output(Command::new("mkfs.ext4").arg("-qF").arg(&disk))?;
            pool.run(server, &format!("mount -o loop {} /srv", disk.display()))?;
            pool.start_glusterd(server, *maker)?;
        }
        Ok(pool)
    }

    /// The same, and all of them in one pool.
    pub fn joined(makers: &[Maker]) -> anyhow::Result<Self> {
        let pool = Self::start(makers)?;
        pool.join(makers.len())?;
        Ok(pool)
    }

    /// So many servers become one pool.
    pub fn join(&self, count: usize) -> anyhow::Result<()> {
        for server in 1..count {
            self.run(0, &format!("gluster peer probe {}-servers", name(server)))?;
        }
        let all = format!("[ $(gluster pool list | grep -c ' *Connected') = {count} ]");
        (0..count).try_for_each(|server| self.wait_for(server, &all))
    }

    /// There are no volumes, no bricks and no options afterwards.
    pub fn clear(&self) -> anyhow::Result<()> {
        self.run_at_client("for volume in $(ls /mnt); do umount /mnt/$volume; rmdir /mnt/$volume; done")?;
        self.run(
            0,
            "gluster volume reset all
            for volume in $(gluster volume list 2>/dev/null); do
                gluster --mode=script volume stop $volume force
                gluster --mode=script volume delete $volume
            done",
        )?;
        (0..self.servers.len()).try_for_each(|server| self.run(server, "rm -rf /srv/*").map(drop))
    }

    fn plug(
        &self,
        to: &Container,
        name: &str,
        card: &str,
        network: &str,
        address: &str,
    ) -> anyhow::Result<()> {
        let (port, pid) = (self.port(name, card), to.init());
        output(&mut words(&format!("ip link add {port} type veth peer name {card} netns {pid}")))?;
        output(&mut words(&format!("ip link set {port} master p{}-{network} up", self.number)))?;
        run(to, &format!("ip addr add {address}/24 dev {card}; ip link set {card} up")).map(drop)
    }

    /// The bridge's end of a cable. `ip link set … down` pulls it out: frames are lost, nobody is told.
    pub fn port(&self, name: &str, card: &str) -> String {
        format!("p{}-{}-{card}", self.number, name.trim_start_matches("gluster-"))
    }

    /// The client's link carries so many megabits a second, each way.
    pub fn limit_client(&self, mbit: u32) -> anyhow::Result<()> {
        let limit =
            |card: &str| format!("tc qdisc add dev {card} root tbf rate {mbit}mbit burst 256k latency 50ms");
        output(&mut words(&limit(&self.port("web0", "eth2"))))?;
        self.run_at_client(&limit("eth2")).map(drop)
    }

    /// Types something at a server, where `gluster` is of the same make as `glusterd`.
    pub fn finish(&self, server: usize, line: &str) -> anyhow::Result<Finished> {
        self.finish_within(server, line, SHELL_TIME_MAX)
    }

    /// The same with another time limit.
    pub fn finish_within(&self, server: usize, line: &str, limit: Duration) -> anyhow::Result<Finished> {
        self.servers[server].finish(line, limit, &[])
    }

    /// The same; an error with everything it said unless its status is 0.
    pub fn run(&self, server: usize, line: &str) -> anyhow::Result<String> {
        run(&self.servers[server], line).with_context(|| name(server))
    }

    /// Types something at the client.
    pub fn finish_at_client(&self, line: &str) -> anyhow::Result<Finished> {
        self.client.finish(line, SHELL_TIME_MAX, &[])
    }

    /// The same; an error with everything it said unless its status is 0.
    pub fn run_at_client(&self, line: &str) -> anyhow::Result<String> {
        run(&self.client, line).context("web0")
    }

    /// A client mounts a volume at /mnt/VOLUME.
    pub fn mount(&self, volume: &str, client: Maker) -> anyhow::Result<()> {
        let place = format!("/mnt/{volume}");
        let program = match client {
            Maker::Ours => format!("{} mount.glusterfs", lockstep::path().display()),
            Maker::Original => "mount -t glusterfs".to_owned(),
        };
        self.run_at_client(&format!(
            "mkdir -p {place}; {program} {}-servers:/{volume} {place} && mountpoint -q {place} && ls {place}",
            name(0)
        ))
        .map(drop)
    }

    /// Where this process reaches a volume that the client has mounted.
    pub fn mounted(&self, volume: &str) -> PathBuf {
        self.client.path(&format!("/mnt/{volume}"))
    }

    /// Waits until a line succeeds at a server.
    pub fn wait_for(&self, server: usize, line: &str) -> anyhow::Result<()> {
        let until = Instant::now() + PATIENCE;
        while self.finish(server, line)?.status != Some(0) {
            ensure!(Instant::now() < until, "{}: not within {} s: {line}", name(server), PATIENCE.as_secs());
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Starts a server's `glusterd`, on whatever the one before it has left.
    pub fn start_glusterd(&self, server: usize, maker: Maker) -> anyhow::Result<()> {
        let program = lockstep::path();
        // The shell would pass over a dangling link and run the original in our place.
        if matches!(maker, Maker::Ours) {
            self.run(server, &format!("test -x {}", program.display())).with_context(|| {
                format!(
                    "{} is hidden in the server, which has its own /srv, /mnt and /run: copy it elsewhere and set LOCKSTEP",
                    program.display()
                )
            })?;
        }
        let programs = match maker {
            Maker::Ours => format!(
                "for name in gluster glusterd glusterfsd; do ln -s {} /run/bin/$name; done",
                program.display()
            ),
            Maker::Original => String::new(),
        };
        self.run(server, &format!("rm -f /run/bin/*; {programs}\nglusterd -p /run/glusterd.pid"))?;
        self.wait_for(server, "gluster pool list")
    }

    /// Ends a server's `glusterd`. Bricks and self-heal daemons go on.
    pub fn stop_glusterd(&self, server: usize) -> anyhow::Result<()> {
        let line = "pid=$(cat /run/glusterd.pid); kill $pid; while [ -e /proc/$pid ]; do sleep 0.05; done";
        self.run(server, line).map(drop)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        for network in ["servers", "clients"] {
            let _ = output(&mut words(&format!("ip link del p{}-{network}", self.number)));
        }
    }
}

fn name(server: usize) -> String {
    format!("gluster-{server:02}")
}

fn run(container: &Container, line: &str) -> anyhow::Result<String> {
    let Finished { status, stdout, stderr } = container.finish(line, SHELL_TIME_MAX, &[])?;
    ensure!(status == Some(0), "status {status:?} of: {line}\n{stdout}{stderr}");
    Ok(stdout)
}
