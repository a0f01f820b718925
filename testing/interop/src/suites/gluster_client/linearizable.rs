//! Four mounts of a 2 x 2 volume work on the same files, and `history` checks that their results are
//! linearizable.

use anyhow::ensure;
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::container_pool::Pool;
use history::{Event, check};

use super::mounting::{logs, start_pool};
use crate::scenario::Scenario;
use crate::suites::gluster_servers::{GlusterContext, scenario};

pub const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("linearizable-on-ours", false, |_| run(Lockstep, [DEFAULT; 4], None)),
    scenario("linearizable-on-real-bricks", false, |_| run(GlusterFs, [UNCACHED; 4], None)),
    scenario("linearizable-beside-the-real-client", false, |_| {
        run(Lockstep, [DEFAULT, REAL, DEFAULT, DEFAULT], None)
    }),
    scenario("linearizable-with-a-brick-killed", false, |_| run(Lockstep, [DEFAULT; 4], Some(KILL_BRICK))),
    scenario("unlink-has-one-winner", false, |_| unlink_has_one_winner()),
];

const MOUNTS: usize = 4;
const THREADS: usize = 2;

/// The test's command for mounting the volume with default options. The mount point must be appended.
const DEFAULT: &str = "mount -t glusterfs gluster-00-servers:/v";
const UNCACHED: &str = "mount -t glusterfs -o attribute-timeout=0,entry-timeout=0 gluster-00-servers:/v";
const REAL: &str = "glusterfs -s gluster-00-servers --volfile-id v --attribute-timeout=0 --entry-timeout=0 --direct-io-mode=enable";

/// The translators of upstream's client that cache or delay operations.
const REAL_CACHES: &str = "write-behind open-behind quick-read stat-prefetch";

/// A shell command that kills the brick processes of the first server, which hosts one brick of each replica
/// pair of the test volume.
const KILL_BRICK: &str =
    "kill -9 $(gluster volume status v | awk '/^Brick gluster-00/ { print $NF }' | sort -u)";

/// The workloads of the linearizability test. Each runs alone first, which gives the most contention, and
/// then all run together.
const KINDS: &str = "data,log,replace,listing,locks,owner";
const ALONE_MS: u32 = 3000;
const TOGETHER_MS: u32 = 6000;

/// The fewest operations that a round of the linearizability test must complete. A round with fewer proves
/// nothing, and fails.
const OPERATIONS_MIN: usize = 20;

/// Two mounts unlink one name at once, 200 times. Returns how often both have succeeded.
fn unlink_races(servers: Implementation, mount: &str) -> anyhow::Result<u32> {
    let pool = start_pool(&[servers; 2])?;
    pool.run_at_client(&format!("for n in 0 1; do mkdir /mnt/$n; {mount} /mnt/$n; done"))?;
    let races = "for name in $(seq 200); do
        ln -s target /mnt/0/$name
        (for n in 0 1; do unlink /mnt/$n/$name 2>/dev/null && echo won & done; wait) | wc -l
    done";
    let winners = pool.run_at_client(races)?;
    ensure!(winners.lines().count() == 200 && !winners.contains('0'), "winners: {winners}");
    Ok(winners.lines().map(|count| u32::from(count != "1")).sum())
}

fn unlink_has_one_winner() -> anyhow::Result<()> {
    println!("    both succeed with the original: {} times", unlink_races(GlusterFs, REAL)?);
    let doubles = unlink_races(Lockstep, DEFAULT)?;
    ensure!(doubles == 0, "both succeed {doubles} times");
    Ok(())
}

fn run(servers: Implementation, mounts: [&str; MOUNTS], fault: Option<&str>) -> anyhow::Result<()> {
    let pool = start_pool(&[servers; 2])?;
    if mounts.contains(&REAL) {
        pool.run(
            0,
            &format!("for cache in {REAL_CACHES}; do gluster volume set v performance.$cache off; done"),
        )?;
    }
    for (number, mount) in mounts.iter().enumerate() {
        pool.run_at_client(&format!("mkdir /mnt/{number} && {mount} /mnt/{number}"))?;
    }
    let kinds_alone = if fault.is_none() { KINDS.split(',').collect() } else { Vec::new() };
    let alone = kinds_alone.into_iter().map(|kind| (kind, ALONE_MS));
    let failure = |(kinds, ms)| round(&pool, kinds, ms, fault).err().map(|why| format!("{kinds}: {why:#}"));
    let failures: Vec<_> = alone.chain([(KINDS, TOGETHER_MS)]).filter_map(failure).collect();
    ensure!(failures.is_empty(), "{}\n{}", logs(&pool), failures.join("\n"));
    Ok(())
}

fn round(pool: &Pool, kinds: &str, ms: u32, fault: Option<&str>) -> anyhow::Result<()> {
    let program = std::env::current_exe()?.display().to_string();
    pool.run_at_client(&format!("{program} prepare /mnt/0/{kinds}"))?;
    let work = &|number: usize| -> anyhow::Result<Vec<Event>> {
        let line = format!(
            "{program} work /mnt/{number}/{kinds} --worker {number} --threads {THREADS} --ms {ms} --kinds {kinds}"
        );
        pool.run_at_client(&line)?.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
    };
    let events = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..MOUNTS).map(|number| scope.spawn(move || work(number))).collect();
        if let Some(fault) = fault {
            pool.run_at_client(&format!(
                "timeout 60 sh -c 'until [ -s /mnt/0/{kinds}/log ]; do sleep 0.5; done'"
            ))?;
            pool.run(0, fault)?;
            ensure!(!workers.iter().all(|worker| worker.is_finished()), "the fault came after the work");
        }
        workers.into_iter().map(|worker| worker.join().expect("no panic")).collect::<anyhow::Result<Vec<_>>>()
    })?;
    let done = check(&events.concat(), &[])?.done;
    println!("    {kinds}: {done} operations");
    ensure!(done >= OPERATIONS_MIN, "only {done} operations");
    Ok(())
}
