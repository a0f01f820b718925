//! What the drills on volumes and on geo-replication share: asking a pool where it keeps data, and common steps.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use fixtures::Site;
use procedures::volume::{self, Brick, State, Step as Planned};
use regex::Regex;

use super::promise::{Place, Places};
use super::step::{Action, Step};
use super::subject::Survey;
use super::{hardware, load};

const SEPARATOR: &str = "=====";

/// Starts `glusterd`, unless it is running.
pub const START_GLUSTERD: &str = "gluster pool list > /dev/null 2>&1 || glusterd";

/// A pool with one volume, as one of its servers has last described it.
pub struct Pool {
    /// The server on which the administrator works.
    pub server: &'static str,
    pub volume: &'static str,
    /// The volume's bricks, in the order of their sets.
    pub bricks: Vec<Place>,
    pub replica_count: usize,
    /// The bricks of each snapshot. A brick stays named while its server does not answer.
    pub snapshots: BTreeMap<String, BTreeSet<Place>>,
}

impl Pool {
    /// Creates and starts the volume.
    pub fn create(site: &Site, server: &'static str, volume: &'static str, bricks: &str) -> Self {
        site.server(server).run(&format!(
            "gluster --mode=script volume create {volume} {bricks} force
            gluster volume set {volume} network.ping-timeout 10
            gluster volume start {volume}"
        ));
        Self { server, volume, bricks: Vec::new(), replica_count: 1, snapshots: BTreeMap::new() }
    }

    /// Adds the pool's configuration and its copies to `survey`. Fails if a brick is filled on a root disk.
    pub fn survey(&mut self, site: &Site, survey: &mut Survey) -> anyhow::Result<()> {
        let questions = format!(
            "gluster volume info {}; echo {SEPARATOR}; gluster snapshot list 2>&1; echo {SEPARATOR}
            timeout 20 gluster snapshot status || true",
            self.volume
        );
        let answer = site.server(self.server).attempt(&questions);
        if let [info, list, status] = answer.stdout.split(SEPARATOR).collect::<Vec<_>>()[..] {
            self.read_info(site, info)?;
            self.read_snapshots(site, list, status)?;
            survey.configurations.insert(self.server, format!("{info}{list}"));
        }
        let places: Vec<Place> =
            self.bricks.iter().chain(self.snapshots.values().flatten()).cloned().collect();
        let copies = load::scan(site, &places);
        for brick in &self.bricks {
            if copies.iter().any(|copy| copy.place == *brick) {
                let mount = site.server(brick.server).attempt(&format!("stat -c %m {}", brick.path)).stdout;
                ensure!(mount != "/\n", "{}:{} is being filled on the root disk", brick.server, brick.path);
            }
        }
        survey.copies.extend(copies);
        Ok(())
    }

    fn read_info(&mut self, site: &Site, info: &str) -> anyhow::Result<()> {
        let bricks = Regex::new(r"(?m)^Brick\d+: (\S+)")?;
        self.bricks =
            bricks.captures_iter(info).filter_map(|line| place(site, self.volume, &line[1])).collect();
        ensure!(!self.bricks.is_empty(), "no bricks in\n{info}");
        self.replica_count = match Regex::new(r"Number of Bricks: \d+ x (\d+)")?.captures(info) {
            Some(line) => line[1].parse()?,
            None => 1,
        };
        Ok(())
    }

    fn read_snapshots(&mut self, site: &Site, list: &str, status: &str) -> anyhow::Result<()> {
        self.snapshots.retain(|name, _| list.split_whitespace().any(|word| word == name));
        let mut snapshot = String::new();
        for line in Regex::new(r"(Snap Name|Brick Path)\s*:\s*(\S+)")?.captures_iter(status) {
            if &line[1] == "Snap Name" {
                snapshot = line[2].to_owned();
            } else {
                self.snapshots.entry(snapshot.clone()).or_default().extend(place(site, &snapshot, &line[2]));
            }
        }
        Ok(())
    }

    /// The volume's own bricks, without those of its snapshots.
    pub fn places(&self) -> Places {
        Places::OwnedBy(self.volume.to_owned())
    }

    pub fn gluster(&self, words: impl std::fmt::Display) -> Step {
        Step::gluster(self.server, words)
    }

    /// Waits until the rebalance or removal that `task` names has completed on every server.
    pub fn await_migration(&self, task: &str) -> Step {
        let script = format!(
            "gluster volume {task} status | tee /run/status; grep -q completed /run/status; ! grep -q 'in progress' /run/status"
        );
        Step::wait(self.server, script)
    }

    /// A script that mounts the volume at /srv/VOLUME, unless it is mounted.
    pub fn mount_script(&self) -> String {
        format!(
            "grep -q ' /srv/{0} ' /proc/mounts || {{ mkdir -p /srv/{0}; mount -t glusterfs {1}:/{0} /srv/{0}; }}",
            self.volume, self.server
        )
    }

    /// The volume as the procedures see it. The administrator's server is the first of `servers`.
    pub fn state(&self, servers: &[&'static str]) -> State {
        State {
            servers: servers.to_vec(),
            bricks: self.bricks.iter().map(|it| Brick { server: it.server, path: it.path.clone() }).collect(),
            set_size: self.replica_count,
            snapshots: self.snapshots.keys().cloned().collect(),
        }
    }

    pub fn replace_disk(&self, server: &'static str, disk: u8) -> Vec<Step> {
        self.render_all(volume::replace_disk(&self.state(&[self.server]), server, disk))
    }

    /// The steps that take a snapshot, and restore it after `meanwhile`.
    pub fn snapshot_and_restore(&self, name: &str, meanwhile: Vec<Step>) -> Vec<Step> {
        let take = vec![self.render(Planned::CreateSnapshot(name.to_owned()))];
        [take, meanwhile, self.render_all(volume::restore_snapshot(name))].concat()
    }

    pub fn await_peers(&self) -> Step {
        Step::wait(self.server, "gluster pool list > /run/peers; ! grep Disconnected /run/peers")
    }

    /// Waits until all bricks answer, and none has anything to heal.
    pub fn await_heal(&self) -> Step {
        let script = format!(
            "gluster volume heal {0} > /dev/null
            gluster volume heal {0} info | grep '^Number of entries' > /run/counts; ! grep -v ': 0$' /run/counts",
            self.volume
        );
        Step::wait(self.server, script)
    }

    pub fn render_all(&self, steps: Vec<Planned>) -> Vec<Step> {
        steps.into_iter().map(|step| self.render(step)).collect()
    }

    /// What the administrator types, or the lab does, for a step of a procedure.
    fn render(&self, step: Planned) -> Step {
        let name = self.volume;
        let removal = |bricks: &[Brick]| format!("remove-brick {name} {}", list(bricks));
        match step {
            Planned::Start => self.gluster(format!("volume start {name}")),
            Planned::Stop => self.gluster(format!("volume stop {name}")),
            Planned::AddSet(bricks) => self.gluster(format!("volume add-brick {name} {}", list(&bricks))),
            Planned::StartRebalance => self.gluster(format!("volume rebalance {name} start")),
            Planned::AwaitRebalance => self.await_migration(&format!("rebalance {name}")),
            Planned::StartRemoval(bricks) => self.gluster(format!("volume {} start", removal(&bricks))),
            Planned::AwaitRemoval(bricks) => self.await_migration(&removal(&bricks)),
            Planned::CommitRemoval(bricks) => self.gluster(format!("volume {} commit", removal(&bricks))),
            Planned::AddReplicas(count, bricks) => {
                self.gluster(format!("volume add-brick {name} replica {count} {}", list(&bricks)))
            }
            Planned::RemoveReplicas(count, bricks) => {
                self.gluster(format!("volume remove-brick {name} replica {count} {} force", list(&bricks)))
            }
            Planned::ReplaceBrick { old, new } => {
                self.gluster(format!("volume replace-brick {name} {old} {new} commit force"))
            }
            Planned::StartReset(brick) => self.gluster(format!("volume reset-brick {name} {brick} start")),
            Planned::CommitReset { brick, accepts_loss } => {
                let option = if accepts_loss { "--accept-data-loss " } else { "" };
                self.gluster(format!("{option}volume reset-brick {name} {brick} {brick} commit force"))
            }
            Planned::CreateSnapshot(snapshot) => {
                self.gluster(format!("snapshot create {snapshot} {name} no-timestamp"))
            }
            Planned::RestoreSnapshot(snapshot) => self.gluster(format!("snapshot restore {snapshot}")),
            Planned::DeleteSnapshot(snapshot) => {
                self.gluster(format!("snapshot delete {snapshot}")).discarding(Places::OwnedBy(snapshot))
            }
            Planned::AwaitHeal => self.await_heal(),
            Planned::AwaitPeers => self.await_peers(),
            Planned::AwaitWrites => load::progress(volume::CLIENT),
            Planned::PowerCycle(server) => Action::PowerCycle(server).into(),
            Planned::StartGlusterd(server) => Step::run(server, START_GLUSTERD),
            Planned::SwapDisk(server, disk) => hardware::swap_disk(server, disk),
            Planned::MountDisks(server) => hardware::mount_disks(server),
            Planned::Partition(one, other) => Step::lab(format!("partition {one} {other}")),
            Planned::Stall(servers) => Action::Stall(servers).into(),
            Planned::Install(server) => Action::Install(server).into(),
            // Status 3 says that a daemon keeps the old program: here `glusterd`, which no systemd runs.
            Planned::Upgrade(server) => Step::run(server, "lockstep upgrade || test $? = 3"),
            Planned::UpgradeBricks(server) => Step::run(server, "lockstep upgrade --bricks || test $? = 3"),
        }
    }
}

/// Bricks as commands name them.
pub fn list(bricks: &[Brick]) -> String {
    Vec::from_iter(bricks.iter().map(Brick::to_string)).join(" ")
}

/// Parses `HOST:PATH`, where the host is a server's name or address.
fn place(site: &Site, owner: &str, brick: &str) -> Option<Place> {
    let (host, path) = brick.split_once(':')?;
    let mut numbered = (2..).zip(site.servers());
    let (_, server) =
        numbered.find(|(number, server)| host == server.name() || host == format!("10.1.0.{number}"))?;
    Some(Place { owner: owner.to_owned(), server: server.name(), path: path.to_owned() })
}
