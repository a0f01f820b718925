//! Drills on a DRBD resource with two volumes and manual failover, after docs/drbd.md and docs/failures-drbd.md.

use anyhow::Context;
use fastrand::Rng;
use fixtures::Site;
use procedures::{Fault, pick};

use super::promise::{Place, Places, Promise};
use super::step::{Action, Step};
use super::subject::{Procedure, Subject, Survey};
use super::{hardware, load};

/// The backing devices, by volume. They are files, because the lab's disks grow only by gigabytes.
const DISKS: [&str; 2] = ["/disk1/volume0", "/disk1/volume1"];

const FIRST_SIZE_MIB: u32 = 16;
const GROWTH_MIB: u32 = 8;

const RESOURCE: &str = "resource r0 {
    net { protocol C; connect-int 1; ping-int 2; ping-timeout 30; }
    disk { c-plan-ahead 0; resync-rate 300M; }
    volume 0 { device /dev/drbd0; disk /disk1/volume0; meta-disk internal; }
    volume 1 { device /dev/drbd1; disk /disk1/volume1; meta-disk internal; }
    on a { address 10.1.0.2:7788; }
    on b { address 10.1.0.3:7788; }
}";

const STATES: &str = "paste -d ' ' <(drbdadm cstate r0) <(drbdadm dstate r0)";
const IN_SYNC: &str = "Connected UpToDate/UpToDate";

pub struct Mirror {
    /// The size of the disks that the administrator last ordered.
    size_mib: u32,
}

impl Subject for Mirror {
    const SERVERS: &'static [&'static str] = &["a", "b"];
    const WRITERS: &'static [&'static str] = Self::SERVERS;
    const PROCEDURES: &'static [(&'static str, Self::Procedure)] = &[
        ("switch", Self::switch),
        ("fail-over", Self::fail_over),
        ("grow", Self::grow),
        ("grow-offline", Self::grow_offline),
        ("replace-disk", Self::replace_disk),
        ("resolve", Self::resolve_split_brain),
        ("upgrade", Self::upgrade),
    ];
    const FAULTS: &'static [Fault] = &[Fault::Crash, Fault::Reboot, Fault::LostDisk, Fault::Partition];

    type Procedure = Procedure<Self>;

    fn set_up(site: &Site, _rng: &mut Rng) -> Self {
        for server in site.servers() {
            hardware::add_disks(site, server.name(), 1);
            server.write("/etc/drbd.d/r0.res", RESOURCE);
        }
        let create = blank_disks(FIRST_SIZE_MIB);
        site.all(&format!("{create}; drbdadm create-md r0; drbdadm up r0; drbdadm wait-connect r0"));
        let a = site.server("a");
        a.wait("drbdadm new-current-uuid --clear-bitmap r0/0 r0/1");
        a.wait(&is_in_sync());
        a.run(&format!("drbdadm primary r0; {}", start_service()));
        Self { size_mib: FIRST_SIZE_MIB }
    }

    fn plan(&mut self, (_, procedure): (&str, Self::Procedure), site: &Site, rng: &mut Rng) -> Vec<Step> {
        procedure(self, site, rng)
    }

    fn fault(&mut self, fault: Fault, rng: &mut Rng) -> Vec<Step> {
        let node = pick(Self::SERVERS, rng);
        let power_cycle = Action::PowerCycle(node).into();
        match fault {
            Fault::Crash => vec![power_cycle],
            Fault::Reboot => vec![power_cycle, Step::run(node, "drbdadm up r0")],
            Fault::LostDisk => vec![
                power_cycle,
                Step::run(node, blank_disks(self.size_mib)).discarding(disks_of(node)),
                Step::run(node, "drbdadm create-md r0; drbdadm up r0"),
            ],
            Fault::Partition => vec![Step::lab("partition a b")],
            Fault::Stall => unreachable!("not one of the mirror's faults"),
        }
    }

    fn recovery(&mut self, site: &Site) -> Vec<Step> {
        let (primary, secondary) = roles(site);
        vec![
            Step::lab("heal --all"),
            Step::run(secondary, "drbdadm adjust r0"),
            Step::run(primary, "drbdadm adjust r0"),
            await_sync(primary),
            Step::run(primary, format!("drbdadm primary r0; {}", start_service())),
            load::progress(primary),
        ]
    }

    fn survey(&mut self, site: &Site, promise: &Promise) -> anyhow::Result<Survey> {
        let states: Vec<String> = site.servers().map(|server| server.attempt(STATES).stdout).collect();
        let mut places = Vec::new();
        for (server, states) in site.servers().zip(&states) {
            for (volume, disk) in DISKS.iter().enumerate() {
                // The disk of a resource that is down counts, but not one that a resync is overwriting.
                if !states.lines().nth(volume).is_some_and(|line| line.contains(" Inconsistent/")) {
                    let owner = format!("volume{volume}");
                    places.push(Place { owner, server: server.name(), path: (*disk).to_owned() });
                }
            }
        }
        let copies = load::scan(site, &places);
        for place in &places {
            let volume = DISKS.iter().position(|disk| *disk == place.path).expect("one of the disks");
            if states.iter().all(|states| states.lines().nth(volume) == Some(IN_SYNC)) {
                let on_disk = copies.iter().filter(|copy| copy.place == *place);
                promise.named(&place.owner).check(on_disk).with_context(|| {
                    format!("both nodes say {IN_SYNC}, but on {}:{}", place.server, place.path)
                })?;
            }
        }
        Ok(Survey { copies, ..Survey::default() })
    }
}

impl Mirror {
    fn switch(&mut self, site: &Site, _rng: &mut Rng) -> Vec<Step> {
        let (primary, secondary) = roles(site);
        [demote(primary), promote(secondary)].concat()
    }

    fn fail_over(&mut self, site: &Site, _rng: &mut Rng) -> Vec<Step> {
        let (primary, secondary) = roles(site);
        let power_cut = vec![Action::PowerCycle(primary).into()];
        let come_back = vec![Step::run(primary, "drbdadm up r0"), await_sync(secondary)];
        [power_cut, promote(secondary), come_back].concat()
    }

    fn grow(&mut self, site: &Site, rng: &mut Rng) -> Vec<Step> {
        let (primary, secondary) = roles(site);
        self.size_mib += GROWTH_MIB;
        let option = pick(&["", "-- --assume-clean "], rng);
        vec![
            self.enlarge_disks(primary),
            self.enlarge_disks(secondary),
            Step::run(primary, format!("drbdadm {option}resize r0")),
            await_sync(primary),
        ]
    }

    /// Enlarges the disks of one node after the other, each while its resource is down.
    fn grow_offline(&mut self, site: &Site, _rng: &mut Rng) -> Vec<Step> {
        let (primary, secondary) = roles(site);
        self.size_mib += GROWTH_MIB;
        let enlarge = vec![
            Step::run(secondary, "drbdadm down r0"),
            self.enlarge_disks(secondary),
            load::progress(primary),
            Step::wait(primary, load::stop_script()),
            Step::run(primary, "drbdadm down r0"),
            self.enlarge_disks(primary),
            Step::run(primary, "drbdadm up r0"),
            Step::run(secondary, "drbdadm up r0"),
            await_sync(primary),
        ];
        [enlarge, promote(primary)].concat()
    }

    fn replace_disk(&mut self, _site: &Site, rng: &mut Rng) -> Vec<Step> {
        let node = pick(Self::SERVERS, rng);
        let is_detached = "test $(drbdadm dstate r0 | grep -cv ^Diskless) = 0";
        vec![
            Step::run(node, "drbdadm detach r0"),
            Step::run(node, format!("{is_detached}; {}", blank_disks(self.size_mib)))
                .discarding(disks_of(node)),
            Step::run(node, "drbdadm create-md r0"),
            Step::run(node, "drbdadm attach r0"),
            await_sync(node),
        ]
    }

    fn resolve_split_brain(&mut self, site: &Site, rng: &mut Rng) -> Vec<Step> {
        let (primary, secondary) = roles(site);
        let (victim, survivor) = pick(&[(primary, secondary), (secondary, primary)], rng);
        let split = vec![
            Step::run(primary, "drbdadm disconnect r0"),
            Step::run(secondary, "drbdadm disconnect r0"),
            load::progress(primary),
        ];
        let resolve = vec![
            Step::run(victim, "drbdadm connect --discard-my-data r0").discarding(disks_of(victim)),
            Step::run(survivor, "drbdadm connect r0"),
            await_sync(survivor),
        ];
        [split, promote(secondary), demote(victim), resolve].concat()
    }

    fn upgrade(&mut self, site: &Site, _rng: &mut Rng) -> Vec<Step> {
        let (primary, secondary) = roles(site);
        let upgrade =
            |node| [Action::Install(node).into(), Step::run(node, "lockstep upgrade"), await_sync(node)];
        [upgrade(secondary), upgrade(primary)].concat()
    }

    fn enlarge_disks(&self, node: &'static str) -> Step {
        Step::run(node, format!("truncate -s {}M {1}; sync {1}", self.size_mib, DISKS.join(" ")))
    }
}

/// The Primary and the Secondary. Without a Primary, `a` is promoted next.
fn roles(site: &Site) -> (&'static str, &'static str) {
    if site.server("b").attempt("drbdadm role r0").stdout.starts_with("Primary") {
        ("b", "a")
    } else {
        ("a", "b")
    }
}

fn disks_of(node: &'static str) -> Places {
    Places::Below(node, "/disk1/".to_owned())
}

/// A script that replaces both backing devices by blank ones.
fn blank_disks(size_mib: u32) -> String {
    format!("rm -f {0}; truncate -s {size_mib}M {0}; sync {0} /disk1", DISKS.join(" "))
}

fn start_service() -> String {
    load::start_blocks("/dev/drbd0 /dev/drbd1")
}

fn promote(node: &'static str) -> Vec<Step> {
    vec![Step::wait(node, "drbdadm primary r0"), Step::run(node, start_service()), load::progress(node)]
}

fn demote(node: &'static str) -> Vec<Step> {
    vec![Step::wait(node, load::stop_script()), Step::run(node, "drbdadm secondary r0")]
}

fn is_in_sync() -> String {
    format!("test $({STATES} | tee /dev/stderr | grep -cx '{IN_SYNC}') = 2")
}

fn await_sync(node: &'static str) -> Step {
    Step::wait(node, is_in_sync())
}
