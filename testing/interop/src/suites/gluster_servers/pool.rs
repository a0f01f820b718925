//! Containers that each run a `glusterd`, and one for a client. As in the tutorial, servers and clients use
//! separate networks.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tempfile::TempDir;

use super::volume::Implementation;
use crate::container::Container;
use crate::lockstep;
use crate::subprocess::{Finished, output, words};

/// The time limit for a shell command in the test pool. Some of GlusterFS's commands wait for two minutes.
const SHELL_TIME_MAX: Duration = Duration::from_secs(180);

/// How long to wait for a condition, such as peers being connected.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The number of the next test pool. Each pool gets its own network bridges, which are named by this number.
static NEXT: AtomicU16 = AtomicU16::new(0);

/// The shell script that sets up each container of a GlusterFS test pool. `$1` is the host name and `$2` the
/// hosts file.
const SETUP_SCRIPT: &str = r#"hostname "$1"
# Earlier scenarios keep volumes mounted, which `lockstep status` would report here.
umount --all --lazy --no-canonicalize --types fuse.glusterfs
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

/// The servers `gluster-00`, `gluster-01` and so on, and a client. A server is `gluster-00-servers` on the
/// servers' network and `gluster-00-clients` on the clients'. Each has a disk at /srv for its bricks.
/// Dropping the pool kills everything.
pub struct Pool {
    number: u16,
    servers: Vec<Container>,
    client: Container,
    directory: TempDir,
}

impl Pool {
    /// Starts one server per entry, with that implementation's `glusterd`. The servers are not peers yet.
    pub fn start(implementations: &[Implementation]) -> anyhow::Result<Self> {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let directory = tempfile::tempdir()?;
        let hosts = |of_servers: &str| {
            let lines = (0..implementations.len()).map(|server| {
                format!(
                    "192.168.{of_servers}.{0} {1}-servers\n192.168.50.{0} {1}-clients\n",
                    server + 1,
                    name(server)
                )
            });
            format!("127.0.0.1 localhost\n{}", lines.collect::<String>())
        };
        let for_servers = directory.path().join("servers");
        let for_clients = directory.path().join("clients");
        std::fs::write(&for_servers, hosts("25"))?;
        // On the client, the bricks' host names resolve to the clients' network.
        std::fs::write(&for_clients, hosts("50"))?;
        for network in ["servers", "clients"] {
            let bridge = format!("p{number}-{network}");
            output(&mut words(&format!("ip link add {bridge} type bridge forward_delay 0 stp_state 0")))?;
            output(&mut words(&format!("ip link set {bridge} up")))?;
        }
        let servers: Result<_, _> = (0..implementations.len())
            .map(|server| {
                Container::start(SETUP_SCRIPT, &[&name(server), &for_servers.display().to_string()])
            })
            .collect();
        let client = Container::start(SETUP_SCRIPT, &["web0", &for_clients.display().to_string()])?;
        let pool = Self { number, servers: servers?, client, directory };
        pool.plug(&pool.client, "web0", "eth2", "clients", "192.168.50.100")?;
        for (server, implementation) in implementations.iter().enumerate() {
            let container = &pool.servers[server];
            let name = name(server);
            pool.plug(container, &name, "eth2", "servers", &format!("192.168.25.{}", server + 1))?;
            pool.plug(container, &name, "eth3", "clients", &format!("192.168.50.{}", server + 1))?;
            let disk = pool.directory.path().join(&name);
            output(Command::new("truncate").args(["-s", "1G"]).arg(&disk))?;
            output(Command::new("mkfs.ext4").arg("-qF").arg(&disk))?;
            pool.run(server, &format!("mount -o loop {} /srv", disk.display()))?;
            pool.start_glusterd(server, *implementation)?;
        }
        Ok(pool)
    }

    /// Starts the servers and joins all of them into one pool.
    pub fn joined(implementations: &[Implementation]) -> anyhow::Result<Self> {
        let pool = Self::start(implementations)?;
        pool.join(implementations.len())?;
        Ok(pool)
    }

    /// Joins the first `count` servers into one pool and waits until they are connected.
    pub fn join(&self, count: usize) -> anyhow::Result<()> {
        for server in 1..count {
            self.run(0, &format!("gluster peer probe {}-servers", name(server)))?;
        }
        let all = format!("[ $(gluster pool list | grep -c ' *Connected') = {count} ]");
        (0..count).try_for_each(|server| self.wait_for(server, &all))
    }

    /// Resets the GlusterFS test pool: unmounts and deletes all volumes, removes the brick directories, and
    /// resets the pool-wide options.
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
        let port = self.port(name, card);
        let pid = to.init();
        output(&mut words(&format!("ip link add {port} type veth peer name {card} netns {pid}")))?;
        output(&mut words(&format!("ip link set {port} master p{}-{network} up", self.number)))?;
        run(to, &format!("ip addr add {address}/24 dev {card}; ip link set {card} up")).map(drop)
    }

    /// The name of the bridge port to which the network interface `card` of the test container `name` is
    /// connected. Setting that port down drops the container's frames silently.
    pub fn port(&self, name: &str, card: &str) -> String {
        format!("p{}-{}-{card}", self.number, name.trim_start_matches("gluster-"))
    }

    /// Limits the client's link to `mbit` megabits per second in each direction.
    pub fn limit_client(&self, mbit: u32) -> anyhow::Result<()> {
        let limit =
            |card: &str| format!("tc qdisc add dev {card} root tbf rate {mbit}mbit burst 256k latency 50ms");
        output(&mut words(&limit(&self.port("web0", "eth2"))))?;
        self.run_at_client(&limit("eth2")).map(drop)
    }

    /// Takes the client off its bridge. Returns the two interfaces between which the caller must relay frames: the one that
    /// faces the client, and the one that faces the bridge.
    pub fn open_client_link(&self) -> anyhow::Result<[String; 2]> {
        let [port, end, on_bridge] = ["eth2", "end", "br"].map(|card| self.port("web0", card));
        for change in [
            format!("add {end} up type veth peer name {on_bridge}"),
            format!("set {port} nomaster"),
            format!("set {on_bridge} master p{}-clients up", self.number),
        ] {
            output(&mut words(&format!("ip link {change}")))?;
        }
        Ok([port, end])
    }

    /// Runs a shell command on a server, where `gluster` is of the same implementation as `glusterd`.
    pub fn finish(&self, server: usize, line: &str) -> anyhow::Result<Finished> {
        self.finish_within(server, line, SHELL_TIME_MAX)
    }

    /// Runs a shell command on a server with a custom time limit.
    pub fn finish_within(&self, server: usize, line: &str, limit: Duration) -> anyhow::Result<Finished> {
        self.servers[server].finish(line, limit, &[])
    }

    /// Runs a script on a server and returns its standard output. It fails at its first failed command.
    pub fn run(&self, server: usize, line: &str) -> anyhow::Result<String> {
        run(&self.servers[server], line).with_context(|| name(server))
    }

    /// Runs a shell command on the client.
    pub fn finish_at_client(&self, line: &str) -> anyhow::Result<Finished> {
        self.client.finish(line, SHELL_TIME_MAX, &[])
    }

    /// Runs a script on the client and returns its standard output. It fails at its first failed command.
    pub fn run_at_client(&self, line: &str) -> anyhow::Result<String> {
        self.run_at_client_within(line, SHELL_TIME_MAX)
    }

    pub fn run_at_client_within(&self, line: &str, limit: Duration) -> anyhow::Result<String> {
        run_within(&self.client, line, limit).context("web0")
    }

    /// Mounts a volume at /mnt/VOLUME on the client, with the given implementation.
    pub fn mount(&self, volume: &str, client: Implementation) -> anyhow::Result<()> {
        self.mount_at(volume, &format!("/mnt/{volume}"), client)
    }

    pub fn mount_at(&self, volume: &str, mount_point: &str, client: Implementation) -> anyhow::Result<()> {
        let program = match client {
            Implementation::Lockstep => format!("{} mount.glusterfs", lockstep::path().display()),
            Implementation::GlusterFs => "mount -t glusterfs".to_owned(),
        };
        self.run_at_client(&format!(
            "mkdir -p {mount_point}; {program} {}-servers:/{volume} {mount_point} && mountpoint -q {mount_point} && ls {mount_point}",
            name(0)
        ))
        .map(drop)
    }

    /// The path through which this process reaches the client's mount of a volume.
    pub fn mounted(&self, volume: &str) -> PathBuf {
        self.client.path(&format!("/mnt/{volume}"))
    }

    /// Repeats a shell command on a server until it succeeds.
    pub fn wait_for(&self, server: usize, line: &str) -> anyhow::Result<()> {
        let until = Instant::now() + TIMEOUT;
        while self.finish(server, line)?.status != Some(0) {
            ensure!(Instant::now() < until, "{}: not within {} s: {line}", name(server), TIMEOUT.as_secs());
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Starts a server's `glusterd` on the existing working directory.
    pub fn start_glusterd(&self, server: usize, implementation: Implementation) -> anyhow::Result<()> {
        let program = lockstep::path();
        // The shell would skip a dangling link and silently run GlusterFS's program instead.
        if matches!(implementation, Implementation::Lockstep) {
            self.run(server, &format!("test -x {}", program.display())).with_context(|| {
                format!(
                    "{} is hidden in the server, which has its own /srv, /mnt and /run: copy it elsewhere and set LOCKSTEP",
                    program.display()
                )
            })?;
        }
        let programs = match implementation {
            Implementation::Lockstep => format!(
                "for name in gluster glusterd glusterfsd; do ln -s {} /run/bin/$name; done",
                program.display()
            ),
            Implementation::GlusterFs => String::new(),
        };
        self.run(server, &format!("rm -f /run/bin/*; {programs}\nglusterd -p /run/glusterd.pid"))
            .with_context(|| {
                self.run(server, "tail -40 /var/log/glusterfs/glusterd.log").unwrap_or_default()
            })?;
        self.wait_for(server, "gluster pool list")
    }

    /// Stops a server's `glusterd`. Bricks and self-heal daemons keep running.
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
    run_within(container, line, SHELL_TIME_MAX)
}

fn run_within(container: &Container, line: &str, limit: Duration) -> anyhow::Result<String> {
    let Finished { status, stdout, stderr } = container.finish(&format!("set -e; {line}"), limit, &[])?;
    ensure!(status == Some(0), "status {status:?} of: {line}\n{stdout}{stderr}");
    Ok(stdout)
}
