//! Drills on a replicated volume, after docs/gluster-bricks.md, gluster-rebalance.md and gluster-snapshots.md.

use fastrand::Rng;

use super::pool::{self, Pool, START_GLUSTERD, address};
use super::promise::{Place, Places, Promise};
use super::recipe::pick;
use super::step::{Action, Claim, Step};
use super::subject::{Fault, Procedure, Subject, Survey};
use super::{hardware, load};
use crate::site::Site;

const STORAGE: &[&str] = &["a", "b", "c"];
const CLIENT: &str = "w";
const MOUNT: &str = "/srv/data";

pub struct Volume {
    pool: Pool,
    /// How many names of bricks and snapshots have been used.
    name_count: usize,
}

impl Subject for Volume {
    const SERVERS: &'static [&'static str] = &["a", "b", "c", CLIENT];
    const WRITERS: &'static [&'static str] = &[CLIENT];
    const PROCEDURES: &'static [Procedure<Self>] = &[
        ("grow", Self::grow),
        ("shrink", Self::shrink),
        ("replace-brick", Self::replace_brick),
        ("replace-disk", Self::replace_disk),
        ("change-replicas", Self::change_replica_count),
        ("restore", Self::restore),
        ("retire-disks", Self::retire_disks),
        ("restart", Self::restart),
        ("upgrade", Self::upgrade),
    ];
    const FAULTS: &'static [Fault] =
        &[Fault::Crash, Fault::Reboot, Fault::LostDisk, Fault::Partition, Fault::Stall];

    fn set_up(site: &Site, rng: &mut Rng) -> Self {
        STORAGE.iter().for_each(|server| hardware::add_disks(site, server, 2));
        site.on(STORAGE, "glusterd");
        site.server("a").run("gluster peer probe b; gluster peer probe c");
        let bricks = pick(&["replica 2 {a,b}:/disk1/brick", "replica 3 {a,b,c}:/disk1/brick"], rng);
        let pool = Pool::create(site, "a", "data", bricks);
        let client = site.server(CLIENT);
        client.wait(&pool.mount_script());
        client.wait(&format!("mkdir -p {MOUNT}/load; sync {MOUNT}"));
        client.run(&start_service());
        Self { pool, name_count: 0 }
    }

    fn fault(&mut self, fault: Fault, rng: &mut Rng) -> Vec<Step> {
        let server = pick(STORAGE, rng);
        match fault {
            Fault::Crash => vec![Action::PowerCycle(server).into()],
            Fault::Reboot => vec![Action::PowerCycle(server).into(), Step::run(server, START_GLUSTERD)],
            Fault::LostDisk => pool::lose_disk(server, rng.u8(1..=2)),
            Fault::Partition => {
                let others = Self::SERVERS.iter().filter(|other| **other != server);
                others.map(|other| Step::lab(format!("partition {server} {other}"))).collect()
            }
            Fault::Stall => vec![Action::Stall(&["b", "c"]).into()],
        }
    }

    fn recovery(&mut self, _site: &Site) -> Vec<Step> {
        let mut steps = vec![Step::lab("heal --all")];
        for server in STORAGE {
            steps.push(Step::run(server, format!("{}; {START_GLUSTERD}", hardware::MOUNT_DISKS)));
        }
        steps.extend([
            self.pool.await_peers(),
            // A migration that a mistake has left behind makes the pool refuse other changes.
            Step::wait("a", "gluster volume status data tasks > /run/tasks || true; ! grep -E 'Remove brick|in progress' /run/tasks"),
            Step::wait("a", "gluster --mode=script volume start data force"),
            await_heal(),
            Step::wait(CLIENT, format!("{}; {}", self.pool.mount_script(), start_service())),
            load::progress(CLIENT).claiming(Claim::Served { source: self.pool.places(), client: CLIENT, mount: MOUNT }),
        ]);
        steps
    }

    fn survey(&mut self, site: &Site, _promise: &Promise) -> anyhow::Result<Survey> {
        let mut survey = Survey::default();
        self.pool.survey(site, &mut survey)?;
        Ok(survey)
    }
}

impl Volume {
    fn grow(&mut self, _site: &Site, rng: &mut Rng) -> Vec<Step> {
        vec![
            self.add_set(rng),
            self.pool.gluster("volume rebalance data start"),
            self.pool.await_migration("rebalance data"),
        ]
    }

    /// Removes a set. A volume with only one gets another first.
    fn shrink(&mut self, _site: &Site, rng: &mut Rng) -> Vec<Step> {
        let sets = self.sets();
        let leaving: Vec<String> = pick(&sets, rng).iter().map(address).collect();
        let mut steps = Vec::new();
        if sets.len() == 1 {
            steps.push(self.add_set(rng));
        }
        let removal = format!("remove-brick data {}", leaving.join(" "));
        steps.extend([
            self.pool.gluster(format!("volume {removal} start")),
            self.pool.await_migration(&removal),
            self.pool.gluster(format!("volume {removal} commit")),
        ]);
        steps
    }

    /// Moves two bricks of one set in turn, so that a skipped wait puts the last copy at stake.
    fn replace_brick(&mut self, _site: &Site, rng: &mut Rng) -> Vec<Step> {
        let mut set = pick(&self.sets(), rng);
        rng.shuffle(&mut set);
        set.iter().take(2).flat_map(|brick| self.move_brick(brick, rng.u8(1..=2))).collect()
    }

    fn replace_disk(&mut self, _site: &Site, rng: &mut Rng) -> Vec<Step> {
        // The administrator's own server stays up, so that its commands can be judged.
        let elsewhere: Vec<Place> =
            self.pool.bricks.iter().filter(|brick| brick.server != "a").cloned().collect();
        let brick = pick(&elsewhere, rng);
        let disk = if brick.path.starts_with("/disk1/") { 1 } else { 2 };
        [self.pool.replace_disk(brick.server, disk), vec![await_heal()]].concat()
    }

    /// Goes from two replicas to three and back, or the reverse. Another brick leaves than the one that came.
    fn change_replica_count(&mut self, _site: &Site, rng: &mut Rng) -> Vec<Step> {
        let mut leaving = Vec::new();
        let mut coming = Vec::new();
        for set in self.sets() {
            let brick = pick(&set, rng);
            let unused = STORAGE.iter().find(|server| set.iter().all(|brick| brick.server != **server));
            coming.push(self.new_brick(unused.unwrap_or(&brick.server), rng.u8(1..=2)));
            leaving.push(address(&brick));
        }
        let add = self.pool.gluster(format!("volume add-brick data replica 3 {}", coming.join(" ")));
        // This `force` does not name what it discards: the manual promises a refusal if a last copy would leave.
        let remove =
            self.pool.gluster(format!("volume remove-brick data replica 2 {} force", leaving.join(" ")));
        if self.pool.replica_count == 2 {
            vec![add, await_heal(), remove]
        } else {
            vec![remove, add, await_heal()]
        }
    }

    /// Restores a snapshot, and then deletes one by name.
    fn restore(&mut self, _site: &Site, rng: &mut Rng) -> Vec<Step> {
        let name = self.new_name("snapshot");
        let mut steps = self.pool.snapshot_and_restore(&name, vec![load::progress(CLIENT)]);
        let older: Vec<&String> = self.pool.snapshots.keys().collect();
        if !older.is_empty() {
            let name = pick(&older, rng);
            let delete = self.pool.gluster(format!("snapshot delete {name}"));
            steps.push(delete.discarding(Places::OwnedBy(name.clone())));
        }
        steps
    }

    /// Takes a snapshot, moves all bricks to the second disks, scraps the first ones, and then restores the snapshot.
    fn retire_disks(&mut self, _site: &Site, _rng: &mut Rng) -> Vec<Step> {
        let mut moves = Vec::new();
        for brick in self.pool.bricks.clone().iter().filter(|brick| brick.path.starts_with("/disk1/")) {
            moves.extend(self.move_brick(brick, 2));
        }
        for server in STORAGE {
            moves.extend([hardware::swap_disk(server, 1), hardware::mount_disks(server)]);
        }
        let name = self.new_name("snapshot");
        self.pool.snapshot_and_restore(&name, moves).into_iter().map(Step::refusable).collect()
    }

    fn restart(&mut self, _site: &Site, _rng: &mut Rng) -> Vec<Step> {
        vec![self.pool.gluster("volume stop data"), self.pool.gluster("volume start data")]
    }

    fn upgrade(&mut self, _site: &Site, rng: &mut Rng) -> Vec<Step> {
        let server = pick(STORAGE, rng);
        // Status 3 says that a daemon keeps the old program: here `glusterd`, which no systemd runs.
        let upgrade = |server| Step::run(server, "lockstep upgrade || test $? = 3");
        vec![
            Action::Install(CLIENT).into(),
            upgrade(CLIENT),
            Action::Install(server).into(),
            upgrade(server),
            Step::run(server, "lockstep upgrade --bricks || test $? = 3"),
            await_heal(),
        ]
    }

    fn sets(&self) -> Vec<Vec<Place>> {
        self.pool.bricks.chunks(self.pool.replica_count).map(<[Place]>::to_vec).collect()
    }

    fn new_name(&mut self, stem: &str) -> String {
        self.name_count += 1;
        format!("{stem}{}", self.name_count)
    }

    fn new_brick(&mut self, server: &str, disk: u8) -> String {
        format!("{server}:/disk{disk}/{}", self.new_name("brick"))
    }

    /// The step that adds a set, each of whose bricks is on another server.
    fn add_set(&mut self, rng: &mut Rng) -> Step {
        let mut servers = STORAGE.to_vec();
        rng.shuffle(&mut servers);
        servers.truncate(self.pool.replica_count);
        let bricks: Vec<String> =
            servers.iter().map(|server| self.new_brick(server, rng.u8(1..=2))).collect();
        self.pool.gluster(format!("volume add-brick data {}", bricks.join(" ")))
    }

    fn move_brick(&mut self, brick: &Place, disk: u8) -> [Step; 2] {
        let new = self.new_brick(brick.server, disk);
        [
            self.pool.gluster(format!("volume replace-brick data {} {new} commit force", address(brick))),
            await_heal(),
        ]
    }
}

fn start_service() -> String {
    load::start_script(&format!("files {MOUNT}"))
}

/// Waits until all bricks answer, and none has anything to heal.
fn await_heal() -> Step {
    let script = "gluster volume heal data > /dev/null
        gluster volume heal data info | grep '^Number of entries' > /run/counts; ! grep -v ': 0$' /run/counts";
    Step::wait("a", script)
}
