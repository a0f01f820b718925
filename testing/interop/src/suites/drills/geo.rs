//! Drills on a session from the volume `data` on `near` to `copy` on `far`, after docs/gluster-geo-replication.md.

use fastrand::Rng;
use fixtures::{START_SSHD, Site};
use procedures::{Fault, pick, volume};

use super::pool::{Pool, START_GLUSTERD};
use super::promise::Promise;
use super::step::{Action, Claim, Step};
use super::subject::{Procedure, Subject, Survey};
use super::{hardware, load};

/// The rate of a slow link between the sites. The load writes faster.
const SLOW_MBIT: u32 = 2;

pub struct Session {
    near: Pool,
    far: Pool,
    /// How many names of bricks and snapshots have been used.
    name_count: usize,
}

impl Subject for Session {
    const SERVERS: &'static [&'static str] = &["near", "far"];
    const WRITERS: &'static [&'static str] = Self::SERVERS;
    const SECONDARY: Option<&'static str> = Some("far");
    const PROCEDURES: &'static [(&'static str, Self::Procedure)] = &[
        ("backlog", Self::send_backlog),
        ("fail-over-and-back", Self::fail_over_and_back),
        ("fail-over-in-a-transfer", Self::fail_over_in_a_transfer),
        ("replace-secondary-disk", Self::replace_secondary_disk),
        ("replace-primary-disk", Self::replace_primary_disk),
        ("restore-secondary", Self::restore_secondary),
        ("restore-primary", Self::restore_primary),
        ("grow-primary", Self::grow_primary),
    ];
    const FAULTS: &'static [Fault] = &[Fault::Crash, Fault::Reboot, Fault::LostDisk, Fault::Partition];

    type Procedure = Procedure<Self>;

    fn set_up(site: &Site, _rng: &mut Rng) -> Self {
        Self::SERVERS.iter().for_each(|server| hardware::add_disks(site, server, 2));
        site.allow_ssh();
        site.all("glusterd; gluster system:: execute gsec_create");
        let near = Pool::create(site, "near", "data", "near:/disk{1,2}/brick");
        let far = Pool::create(site, "far", "copy", "far:/disk{1,2}/brick");
        let server = site.server("near");
        server.wait(&format!("{}; mkdir -p /srv/data/load; sync /srv/data", near.mount_script()));
        let session = session(&near, &far);
        server.run(&format!("gluster {session} create push-pem; gluster {session} start"));
        server.run(&start_service(&near));
        site.server("far").wait("find /disk*/brick/load -name 'page-*' -size +100k | grep .");
        Self { near, far, name_count: 0 }
    }

    fn plan(&mut self, (_, procedure): (&str, Self::Procedure), site: &Site, rng: &mut Rng) -> Vec<Step> {
        procedure(self, site, rng)
    }

    fn fault(&mut self, fault: Fault, rng: &mut Rng) -> Vec<Step> {
        let server = pick(Self::SERVERS, rng);
        let power_cycle = vec![Action::PowerCycle(server).into()];
        match fault {
            Fault::Crash => power_cycle,
            Fault::Reboot => [power_cycle, vec![start_daemons(server)]].concat(),
            Fault::LostDisk => {
                [self.near.render_all(volume::lose_disk(server, rng.u8(1..=2))), vec![start_daemons(server)]]
                    .concat()
            }
            Fault::Partition => vec![Step::lab("partition near far")],
            Fault::Stall => unreachable!("not one of the session's faults"),
        }
    }

    fn recovery(&mut self, _site: &Site) -> Vec<Step> {
        let mut steps = vec![Step::lab("heal --all")];
        for pool in [&self.near, &self.far] {
            steps.push(start_daemons(pool.server));
            steps.push(Step::wait(
                pool.server,
                format!("gluster --mode=script volume start {} force", pool.volume),
            ));
        }
        let session = session(&self.near, &self.far);
        steps.extend([
            Step::run("near", format!("(gluster {session} start || true) 2>&1")),
            Step::wait("near", format!("{}; {}", self.near.mount_script(), start_service(&self.near))),
            load::progress("near"),
            checkpoint(&self.near, &self.far),
        ]);
        steps
    }

    fn survey(&mut self, site: &Site, _promise: &Promise) -> anyhow::Result<Survey> {
        let mut survey = Survey::default();
        self.near.survey(site, &mut survey)?;
        self.far.survey(site, &mut survey)?;
        Ok(survey)
    }
}

impl Session {
    /// Lets replaced files pile up, and sends them over a slow link until the primary's site fails.
    fn send_backlog(&mut self, _site: &Site, _rng: &mut Rng) -> Vec<Step> {
        let session = session(&self.near, &self.far);
        vec![
            checkpoint(&self.near, &self.far),
            self.near.gluster(format!("{session} stop")),
            Step::run("near", "sleep 4"),
            Step::lab(format!("rate far {SLOW_MBIT} --in")),
            self.near.gluster(format!("{session} start")),
            Step::run("near", "sleep 3"),
            Action::PowerCycle("near").into(),
        ]
    }

    /// Like [`Self::fail_over_and_back`], but the large file is the only one on its way.
    fn fail_over_in_a_transfer(&mut self, site: &Site, rng: &mut Rng) -> Vec<Step> {
        let catch_up = vec![Step::wait("near", load::stop_script()), checkpoint(&self.near, &self.far)];
        [catch_up, self.fail_over_and_back(site, rng)].concat()
    }

    /// The link fails during a backlog with a large file. The secondary's site takes over, and hands back later.
    fn fail_over_and_back(&mut self, _site: &Site, _rng: &mut Rng) -> Vec<Step> {
        let near = &self.near;
        let far = &self.far;
        let forward = session(near, far);
        let back = session(far, near);
        vec![
            Step::lab(format!("rate far {SLOW_MBIT} --in")),
            load::large_file("near", "/srv/data"),
            Step::run("near", "sleep 5"),
            Step::lab("partition near far"),
            Step::wait("near", load::stop_script()),
            far.gluster("volume set copy features.read-only off"),
            Step::wait("far", format!("{}; {}", far.mount_script(), start_service(far))),
            load::progress("far"),
            Step::lab("heal --all"),
            near.gluster(format!("{forward} stop")),
            near.gluster(format!("{forward} delete")),
            far.gluster(format!("{back} create push-pem force")),
            far.gluster(format!("{back} start")),
            Step::wait("far", load::stop_script()),
            checkpoint(far, near),
            far.gluster(format!("{back} stop")),
            far.gluster(format!("{back} delete")),
            far.gluster("volume set copy features.read-only on"),
            near.gluster("volume set data features.read-only off"),
            near.gluster(format!("{forward} create push-pem force")),
            near.gluster(format!("{forward} start")),
        ]
    }

    fn replace_secondary_disk(&mut self, _site: &Site, rng: &mut Rng) -> Vec<Step> {
        let before = vec![checkpoint(&self.near, &self.far)];
        [before, self.far.replace_disk("far", rng.u8(1..=2))].concat()
    }

    fn replace_primary_disk(&mut self, _site: &Site, rng: &mut Rng) -> Vec<Step> {
        let before = vec![checkpoint(&self.near, &self.far)];
        let service = format!("{}; {}", self.near.mount_script(), start_service(&self.near));
        [before, self.near.replace_disk("near", rng.u8(1..=2)), vec![Step::wait("near", service)]].concat()
    }

    fn restore_secondary(&mut self, _site: &Site, _rng: &mut Rng) -> Vec<Step> {
        let name = self.new_name("snapshot");
        self.far.snapshot_and_restore(&name, vec![load::progress("near"), checkpoint(&self.near, &self.far)])
    }

    fn restore_primary(&mut self, _site: &Site, _rng: &mut Rng) -> Vec<Step> {
        let name = self.new_name("snapshot");
        let session = session(&self.near, &self.far);
        let meanwhile = vec![
            load::progress("near"),
            checkpoint(&self.near, &self.far),
            self.near.gluster(format!("{session} stop")),
        ];
        let resume = vec![self.near.gluster(format!("{session} start"))];
        [self.near.snapshot_and_restore(&name, meanwhile), resume].concat()
    }

    fn grow_primary(&mut self, _site: &Site, rng: &mut Rng) -> Vec<Step> {
        let brick = format!("near:/disk{}/{}", rng.u8(1..=2), self.new_name("brick"));
        vec![
            self.near.gluster(format!("volume add-brick data {brick}")),
            self.near.gluster("volume rebalance data start"),
            self.near.await_migration("rebalance data"),
        ]
    }

    fn new_name(&mut self, stem: &str) -> String {
        self.name_count += 1;
        format!("{stem}{}", self.name_count)
    }
}

/// The words that name the session from `primary` to `secondary` in a command.
fn session(primary: &Pool, secondary: &Pool) -> String {
    format!("volume geo-replication {} {}::{}", primary.volume, secondary.server, secondary.volume)
}

fn start_daemons(server: &'static str) -> Step {
    Step::run(server, format!("{}; {START_SSHD}; {START_GLUSTERD}", hardware::MOUNT_DISKS))
}

fn start_service(pool: &Pool) -> String {
    load::start_files(&format!("/srv/{}", pool.volume))
}

/// Sets a checkpoint and waits for it. A checkpoint's time is in whole seconds, hence the pause before it.
fn checkpoint(primary: &Pool, secondary: &Pool) -> Step {
    let session = session(primary, secondary);
    let script = format!(
        "sleep 1; gluster {session} config checkpoint now
        for _ in {{1..20}}; do
            sleep 1; gluster {session} status detail > /run/detail
            if grep -q ' Yes ' /run/detail && ! grep -q ' No ' /run/detail; then exit; fi
        done
        cat /run/detail; false"
    );
    Step::wait(primary.server, script)
        .claiming(Claim::Copied { source: primary.places(), target: secondary.places() })
}
