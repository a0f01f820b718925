//! Drills on a replicated volume. The crate `procedures` has their steps, which the simulation of `glusterd` takes too.

use fastrand::Rng;
use fixtures::Site;
use procedures::Fault;
use procedures::volume::{self, CLIENT, Planner, SERVERS as STORAGE};

use super::pool::{Pool, START_GLUSTERD, list};
use super::promise::Promise;
use super::step::{Claim, Step};
use super::subject::{Subject, Survey};
use super::{hardware, load};

const MOUNT: &str = "/srv/data";

pub struct Volume {
    pool: Pool,
    /// How many names of bricks and snapshots have been used.
    name_count: usize,
}

impl Subject for Volume {
    const SERVERS: &'static [&'static str] = &["a", "b", "c", CLIENT];
    const WRITERS: &'static [&'static str] = &[CLIENT];
    const PROCEDURES: &'static [(&'static str, Self::Procedure)] = volume::PROCEDURES;
    const FAULTS: &'static [Fault] = volume::FAULTS;

    type Procedure = volume::Procedure;

    fn set_up(site: &Site, rng: &mut Rng) -> Self {
        STORAGE.iter().for_each(|server| hardware::add_disks(site, server, volume::DISKS));
        site.on(STORAGE, "glusterd");
        site.server("a").run("gluster peer probe b; gluster peer probe c");
        let bricks = volume::first_set(rng);
        let pool = Pool::create(site, "a", "data", &format!("replica {} {}", bricks.len(), list(&bricks)));
        let client = site.server(CLIENT);
        client.wait(&pool.mount_script());
        client.wait(&format!("mkdir -p {MOUNT}/load; sync {MOUNT}"));
        client.run(&start_service());
        Self { pool, name_count: 0 }
    }

    fn plan(&mut self, (name, procedure): (&str, Self::Procedure), _site: &Site, rng: &mut Rng) -> Vec<Step> {
        let state = self.pool.state(STORAGE);
        let steps = self.pool.render_all(procedure(&mut Planner {
            state: &state,
            name_count: &mut self.name_count,
            rng,
        }));
        if volume::may_be_refused(name) { steps.into_iter().map(Step::refusable).collect() } else { steps }
    }

    fn fault(&mut self, fault: Fault, rng: &mut Rng) -> Vec<Step> {
        self.pool.render_all(volume::inject(fault, rng))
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
            self.pool.await_heal(),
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

fn start_service() -> String {
    load::start_files(MOUNT)
}
