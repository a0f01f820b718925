//! Cuts the power at random moments under load, and checks every acknowledged write.

use std::time::Duration;

use checked_writer::Ledger;
use fastrand::Rng;
use fixtures::pair::{Pair, PairOptions, SERVERS};
use fixtures::writer::{self, Attached};

/// How long the power cut test waits for the next acknowledged write. It is longer than DRBD takes to detect
/// the loss of its peer.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Victim {
    Primary,
    Secondary,
    /// The test cuts the power of both servers. The Primary goes first, because otherwise it could
    /// acknowledge writes that are on no other disk.
    Both,
}

/// Chooses which server loses power in each test round. The Primary, the Secondary and both occur equally
/// often, in random order.
fn victims(rounds: usize, random: &mut Rng) -> Vec<Victim> {
    let kinds = [Victim::Primary, Victim::Secondary, Victim::Both];
    let mut victims: Vec<Victim> = kinds.into_iter().cycle().take(rounds).collect();
    random.shuffle(&mut victims);
    victims
}

/// The parameters of a lab test that repeatedly cuts the power of DRBD servers under write load.
#[derive(Clone, Copy, Debug)]
pub struct PowerCuts {
    /// The test's name, which becomes part of the name of the lab that it runs in.
    pub name: &'static str,
    /// The lab's volume type for the servers' disks, such as `volatile`, which loses unflushed writes in a
    /// power cut.
    pub volume_type: &'static str,
    /// Number of rounds. Each cuts the power of one server or both.
    pub rounds: usize,
    /// Seed of the test's random choices, such as which server loses power in each round.
    pub seed: u64,
}

/// Repeatedly cuts the power of servers under load, and checks both disks against the acknowledged writes.
///
/// # Panics
/// If a write is lost or the disks differ.
pub fn run(options: PowerCuts) {
    let PowerCuts { name, volume_type, rounds, seed } = options;
    let mut random = Rng::with_seed(seed);
    let pair = Pair::mirrored(PairOptions { volume_type, ..PairOptions::small(name) });
    SERVERS.iter().for_each(|server| writer::install(pair.lab.server(server)));
    let mut ledger = Ledger::default();
    let mut primary = 0;
    for (round, victim) in (1_u64..).zip(victims(rounds, &mut random)) {
        let load = |primary: usize, part: u64, random: &mut Rng| {
            let words = format!(
                "scatter /dev/drbd0 --seed {} --first-version {}",
                random.u64(..),
                round << 40 | part << 32
            );
            Attached::start(pair.lab.server(SERVERS[primary]), &words)
        };
        let mut load_now = load(primary, 0, &mut random);
        let mut lines = load_now.next_lines(ACKNOWLEDGE_TIMEOUT);
        let time = Duration::from_millis(200 + random.u64(..1200));
        lines.extend(load_now.lines_during(time));
        let first = SERVERS[primary];
        let second = SERVERS[1 - primary];
        match victim {
            Victim::Primary => {
                pair.lab.fault(&["power-cut", first]);
                lines.extend(load_now.lines_after_power_cut());
                lines.drain(..).for_each(|line| ledger.record(&line));
                // The peer must detect the loss before it can be promoted.
                pair.await_any(second, "alone", |found| found.starts_with("WFConnection"));
                pair.lab.inside(second, "drbdadm primary r0");
                load_now = load(1 - primary, 1, &mut random);
                lines.extend(load_now.next_lines(ACKNOWLEDGE_TIMEOUT));
                restart(&pair, first);
                primary = 1 - primary;
                lines.extend(load_now.lines_during(Duration::from_millis(random.u64(..600))));
                lines.extend(load_now.stop());
            }
            Victim::Secondary => {
                pair.lab.fault(&["power-cut", second]);
                lines.extend(load_now.lines_during(Duration::from_millis(random.u64(..2500))));
                restart(&pair, second);
                lines.extend(load_now.lines_during(Duration::from_millis(random.u64(..600))));
                lines.extend(load_now.stop());
            }
            Victim::Both => {
                pair.lab.fault(&["power-cut", first]);
                pair.lab.fault(&["power-cut", second]);
                lines.extend(load_now.lines_after_power_cut());
                lines.drain(..).for_each(|line| ledger.record(&line));
                ledger.forget_unflushed();
                restart(&pair, first);
                restart(&pair, second);
            }
        }
        lines.iter().for_each(|line| ledger.record(line));
        pair.await_any(SERVERS[primary], "in sync", |found| {
            found.starts_with("Connected") && found.ends_with("UpToDate/UpToDate")
        });
        let disks = pair.down_and_read();
        for (server, disk) in SERVERS.iter().zip(&disks) {
            let faults = ledger.faults(disk);
            let shown = faults.iter().take(8).map(|fault| format!("\n  {fault}")).collect::<String>();
            assert!(
                faults.is_empty(),
                "round {round}, {victim:?} cut: {} blocks on {server}:{shown}",
                faults.len()
            );
        }
        assert!(
            disks[0] == disks[1],
            "round {round}, {victim:?} cut: the disks differ: {}",
            first_difference(&disks)
        );
        let (writes, flushes) = ledger.counts;
        eprintln!("round {round}: {victim:?} cut; {writes} writes and {flushes} flushes acknowledged so far");
        for server in SERVERS {
            pair.lab.inside(server, "drbdadm up r0");
        }
        pair.await_in_sync(SERVERS[primary], "Secondary/Secondary");
        pair.lab.inside(SERVERS[primary], "drbdadm primary r0");
    }
}

fn first_difference(disks: &[Vec<u8>; 2]) -> String {
    let differing: Vec<usize> = (disks[0].chunks(4096).zip(disks[1].chunks(4096)).enumerate())
        .filter(|(_, (a, b))| a != b)
        .map(|(block, _)| block)
        .collect();
    format!("{} blocks, {:?}…", differing.len(), &differing[..differing.len().min(8)])
}

fn restart(pair: &Pair, server: &str) {
    pair.lab.fault(&["power-on", server]);
    pair.lab.inside(server, "drbdadm up r0");
}
