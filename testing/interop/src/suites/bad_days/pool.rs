//! The servers and the two clients of the GlusterFS volume `v`, and the commands that change its bricks.

use std::sync::atomic::{AtomicU16, Ordering};

use super::host::{Address, Host};
use super::programs::{Client, Program, Programs};
use super::safeguards::Safeguard;
use super::verdict::Outcome;
use super::{Side, Trial};

static NEXT_SUBNET: AtomicU16 = AtomicU16::new(0);

/// The layout of a volume.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// The words of `gluster volume create` between the name and the bricks.
    pub kind: &'static str,
    /// The number of bricks in each replica or disperse set.
    pub set_size: usize,
    pub sets: usize,
    /// Arguments of `gluster volume set`. All other options keep their defaults.
    pub options: &'static [&'static str],
    pub safeguard: Option<Safeguard>,
}

impl Shape {
    pub fn bricks(self) -> usize {
        self.set_size * self.sets
    }
}

/// A started volume, mounted on both clients. Brick N is on server N modulo the number of servers, and bricks that are
/// added later continue that numbering.
pub struct Pool<'a> {
    trial: &'a Trial<'a>,
    shape: Shape,
    worker: Host<'a>,
    rival: Host<'a>,
    servers: Vec<Host<'a>>,
}

impl<'a> Pool<'a> {
    pub fn start(trial: &'a Trial<'a>, shape: Shape, servers: u8) -> anyhow::Result<Self> {
        let subnet = NEXT_SUBNET.fetch_add(1, Ordering::Relaxed);
        let address = |name: &str, number| Address { name: name.to_owned(), subnet, number };
        let addresses: Vec<_> = (0..servers).map(|index| address(&format!("s{index}"), index + 1)).collect();
        let lines = addresses.iter().map(|server| format!("\n{} {}", server.ip(), server.name));
        let hosts_file = format!("127.0.0.1 localhost{}", lines.collect::<String>());
        let host = |address| Host::new(trial, address, &hosts_file);
        let mut pool = Self {
            trial,
            shape,
            worker: host(address("worker", 101)),
            rival: host(address("rival", 102)),
            servers: addresses.into_iter().map(host).collect(),
        };
        pool.servers.iter_mut().try_for_each(|server| server.boot_as_server(shape.safeguard))?;
        for server in &pool.servers[1..] {
            pool.servers[0].run(&format!("gluster peer probe {}", server.name()))?;
        }
        pool.await_peers()?;
        pool.volume(&format!("create v {} {} force", shape.kind, pool.bricks(0..shape.bricks())))?;
        for option in shape.options {
            pool.volume(&format!("set v {option}"))?;
        }
        pool.volume("start v")?;
        pool.await_bricks(shape.bricks())?;
        pool.safeguard().map_or(Ok(()), |safeguard| safeguard.begin(&pool))?;
        pool.worker.boot()?;
        pool.rival.boot()?;
        pool.worker.run(&pool.mount_script("v", 0))?;
        pool.rival.run(&pool.mount_script("v", 0))?;
        Ok(pool)
    }

    fn safeguard(&self) -> Option<Safeguard> {
        self.shape.safeguard.filter(|_| !self.is_original())
    }

    pub fn client(&self, client: Client) -> &Host<'a> {
        match client {
            Client::Worker => &self.worker,
            Client::Rival => &self.rival,
        }
    }

    pub fn cut_power_of_worker(&mut self) -> anyhow::Result<()> {
        self.worker.cut_power()
    }

    pub fn server_of(&self, brick: usize) -> &Host<'a> {
        &self.servers[brick % self.servers.len()]
    }

    /// Cuts the power of these servers at the same moment, as far as the clients can tell.
    pub fn cut_power(&mut self, servers: &[usize]) -> anyhow::Result<()> {
        servers.iter().try_for_each(|&server| self.servers[server].isolate())?;
        servers.iter().try_for_each(|&server| self.servers[server].cut_power())
    }

    pub fn power_on(&mut self, servers: &[usize]) -> anyhow::Result<()> {
        servers.iter().try_for_each(|&server| self.servers[server].boot_as_server(self.shape.safeguard))?;
        self.await_peers()
    }

    fn await_peers(&self) -> anyhow::Result<()> {
        let peers = self.servers.len() - 1;
        let script = format!("test $(gluster peer status | grep -c 'Peer in Cluster (Connected)') = {peers}");
        self.servers.iter().try_for_each(|server| server.wait_for(&script))
    }

    /// The directory of a brick on its server.
    pub fn path(brick: usize) -> String {
        format!("/srv/b{brick}")
    }

    /// The names of bricks, as arguments of `gluster`.
    pub fn bricks(&self, bricks: impl IntoIterator<Item = usize>) -> String {
        let name = |brick| format!("{}:{}", self.server_of(brick).name(), Self::path(brick));
        bricks.into_iter().map(name).collect::<Vec<_>>().join(" ")
    }

    /// Runs `gluster volume WORDS` on the first server.
    pub fn volume(&self, words: &str) -> anyhow::Result<String> {
        self.servers[0].run(&format!("gluster --mode=script volume {words}"))
    }

    /// A long name takes several lines, of which the last has the RDMA port and the state.
    pub fn await_bricks(&self, count: usize) -> anyhow::Result<()> {
        self.servers[0].wait_for(&format!(
            "status=$(gluster volume status v); echo \"$status\"; test $(echo \"$status\" | grep -c ' 0  *Y ') = {count}"
        ))
    }

    pub fn is_original(&self) -> bool {
        matches!(self.trial.side, Side::Original)
    }

    /// Waits until `gluster volume WORDS status` reports that all servers have completed their migration.
    pub fn await_migration(&self, words: &str) -> anyhow::Result<()> {
        // On a busy machine, GlusterFS's glusterd can miss the last report of its rebalance process.
        let or_logged = match (self.trial.side, self.servers.len()) {
            (Side::Original, 1) => " || grep 'Rebalance is completed' /var/log/glusterfs/v-rebalance.log",
            _ => "",
        };
        self.servers[0].wait_for(&format!(
            "status=$(gluster volume {words} status); echo \"$status\"
            case $status in *'in progress'*) false;; *completed*) true;; *) false;; esac{or_logged}"
        ))
    }

    /// Waits until `count` bricks answer and have nothing to heal.
    pub fn await_heal(&self, count: usize) -> anyhow::Result<()> {
        self.servers[0].wait_for(&format!(
            "gluster volume heal v || true; info=$(gluster volume heal v info); echo \"$info\"
            test $(echo \"$info\" | grep -cx 'Number of entries: 0') = {count}"
        ))
    }

    /// The process id of a running brick, on its server.
    pub fn pid_of(&self, brick: usize) -> anyhow::Result<String> {
        let script = format!(
            "gluster volume status v | grep '^Brick {} .* Y ' | grep -o '[0-9]* *$'",
            self.bricks([brick])
        );
        Ok(self.server_of(brick).run(&script)?.trim().to_owned())
    }

    /// A script that mounts a volume at `$top`, with the volfile of that server.
    pub fn mount_script(&self, volume: &str, server: usize) -> String {
        let mount = match self.trial.side {
            Side::Original => "mount -t glusterfs",
            Side::Lockstep => "mount.glusterfs",
        };
        format!(
            "mkdir -p $top; {mount} {}:/{volume} $top; mountpoint -q $top; ls $top >/dev/null",
            self.servers[server].name()
        )
    }

    /// Starts programs on `clients`, and returns at the seeded moment for the fault.
    pub fn start_programs(
        &self,
        programs: &'static [Program],
        clients: &[Client],
    ) -> anyhow::Result<Programs> {
        let programs = Programs::new(self.trial, programs)?;
        for &client in clients {
            self.client(client).run(&programs.start_script(client))?;
        }
        programs.await_warm_up()?;
        std::thread::sleep(self.trial.onset());
        Ok(programs)
    }

    /// Examines what is left through a new mount, which has nothing cached, with the volfile of that server.
    pub fn survey(&self, programs: &Programs, server: usize) -> anyhow::Result<Outcome> {
        let volume =
            self.safeguard().map_or(Ok("v"), |safeguard| safeguard.recover(self, self.shape.bricks()))?;
        let script =
            format!("top=/mnt/survey; {}\n{}", self.mount_script(volume, server), programs.survey_script());
        programs.outcome(&self.rival.run(&script)?)
    }
}
