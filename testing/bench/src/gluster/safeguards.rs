//! `bench gluster-safeguards`: what bitrot detection, snapshots and geo-replication cost Lockstep's clients.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use fixtures::container_pool::{Implementation, Pool};

use super::OURS;
use super::deployment::Deployment;
use super::layout::Layout;
use super::two_clients::{self, SECOND};
use crate::Effort;
use crate::figure::{Figure, Goal};
use crate::report::Report;

const ON_XFS: &str =
    "disk=$(mktemp); truncate -s 8G $disk; mkfs.xfs -q $disk; mount -o loop $disk /srv; rm $disk";

const LARGE_TIME_MAX: Duration = Duration::from_secs(900);

const OFF: &str = "off";

/// Each with the script that turns it on.
const SAFEGUARDS: [(&str, &str); 4] = [
    (OFF, ""),
    ("bitrot", "gluster volume bitrot webData enable && gluster volume bitrot webData signing-time 1"),
    ("snapshots", "gluster snapshot schedule webData every 5s keep 2"),
    (
        "geo",
        "gluster volume create copy gluster-00-servers:/srv/copy; gluster volume start copy; gluster system:: execute gsec_create
        for words in 'create push-pem' start; do gluster volume geo-replication webData gluster-00-servers::copy $words; done",
    ),
];

/// Prints the longest write and fsync in seconds, once /run/stop exists.
const WRITER: &str = "python3 -c \"
import os, time
file, longest = os.open('/mnt/v/log', os.O_CREAT | os.O_WRONLY), 0
while not os.path.exists('/run/stop'):
    begun = time.monotonic(); os.write(file, b'x'); os.fsync(file); longest = max(longest, time.monotonic() - begun); time.sleep(0.01)
print(longest)\"";

pub fn run(effort: Effort) -> anyhow::Result<Report> {
    let mut races = two_clients::races(&SAFEGUARDS.map(|(name, _)| name), &[]);
    for round in 0..effort.rounds {
        for at in (round..round + SAFEGUARDS.len()).map(|turn| turn % SAFEGUARDS.len()) {
            let (name, script) = SAFEGUARDS[at];
            let deployment = Deployment::start(OURS, Layout::Replicated, ON_XFS)?;
            let pool = deployment.pool();
            pool.start_sshd(Layout::Replicated.servers())?;
            pool.run(0, script)?;
            pool.mount_at("webData", SECOND, Implementation::Lockstep)?;
            let values = two_clients::measure(pool, effort, None).context(name)?;
            races.iter_mut().zip(values).for_each(|(race, value)| race.entrants[at].1.push(value));
        }
    }
    let mean = |(name, _): &(&str, &str)| two_clients::mean(&races, name, OFF, None);
    let figures =
        SAFEGUARDS[1..].iter().map(mean).chain(signed_reads()?).chain(large_snapshot(effort)?).collect();
    Ok(Report { figures, races, ..Report::new(effort.seconds) })
}

/// Reads a file from the brick's page cache through a new mount, on a volume without and one with signatures.
fn signed_reads() -> anyhow::Result<[Figure; 2]> {
    const MIB: u32 = 512;
    const READS: usize = 5;
    let pool = Pool::joined(&[Implementation::Lockstep])?;
    pool.run(0, &format!("{ON_XFS}; for v in plain signed; do gluster volume create $v gluster-00-servers:/srv/$v && gluster volume start $v; done"))?;
    pool.run(0, "gluster volume bitrot signed enable && gluster volume bitrot signed signing-time 1")?;
    let mut figures =
        [("plain", "a read of a large file"), ("signed", "the same with its signature checked")].map(
            |(volume, what)| {
                (volume, Figure { what: what.into(), unit: "MiB/s", goal: None, values: Vec::new() })
            },
        );
    for (volume, _) in &figures {
        pool.mount(volume, Implementation::Lockstep)?;
        pool.run_at_client(&format!(
            "dd if=/dev/urandom of=/mnt/{volume}/file bs=1M count={MIB} conv=fsync && umount /mnt/{volume}"
        ))?;
    }
    pool.wait_for(
        0,
        r"getfattr -n trusted.bit-rot.signature -e hex /srv/signed/file | grep -q '=0x.\{66\}'",
    )?;
    for _ in 0..READS {
        for (volume, figure) in &mut figures {
            pool.run(0, &format!("cat /srv/{volume}/file >/dev/null"))?;
            pool.mount(volume, Implementation::Lockstep)?;
            let begun = Instant::now();
            pool.run_at_client(&format!("cat /mnt/{volume}/file >/dev/null"))?;
            figure.values.push(f64::from(MIB) / begun.elapsed().as_secs_f64());
            pool.run_at_client(&format!("umount /mnt/{volume}"))?;
        }
    }
    Ok(figures.map(|(_, figure)| figure))
}

fn large_snapshot(effort: Effort) -> anyhow::Result<[Figure; 2]> {
    let pool = Pool::joined(&[Implementation::Lockstep])?;
    let thousands = if effort.is_quick() { 10 } else { 1000 };
    pool.run(
        0,
        &format!("{ON_XFS}; gluster volume create v gluster-00-servers:/srv/brick && gluster volume start v"),
    )?;
    pool.mount("v", Implementation::Lockstep)?;
    for first in (0..thousands).step_by(10) {
        pool.run_at_client(&format!("cd /mnt/v; seq {first} {} | xargs -P 4 -I @ sh -c 'mkdir @; cd @; for f in $(seq 1000); do : >$f; done'", first + 9))?;
    }
    pool.run(0, "sync -f /srv")?;
    let (taken, longest) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| pool.run_at_client_within(WRITER, LARGE_TIME_MAX));
        let begun = Instant::now();
        let created = pool.finish_within(0, "gluster --timeout=900 snapshot create one v", LARGE_TIME_MAX);
        let taken = begun.elapsed().as_secs_f64();
        pool.run_at_client("touch /run/stop")?;
        let created = created?;
        ensure!(created.status == Some(0), "{}", created.stderr);
        anyhow::Ok((taken, writer.join().ok().context("the writer has panicked")??.trim().parse()?))
    })?;
    Ok([
        Figure::once(format!("a snapshot of {thousands} thousand files"), taken, "s", None),
        Figure::once("the longest write and fsync meanwhile", longest, "s", Some(Goal::AtMost(1.0))),
    ])
}
