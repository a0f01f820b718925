//! `bench gfs2-shared`: the cost of `lock_dlm`, scaling to two nodes, and the latency of moving a lock or a
//! file between nodes.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster_engine::dlm::{
    ClientEvent, ClientRequest, Effect, Flags, LVB_BYTES, Lksb, LockResult, Lockspace, Mode,
};
use control::frame;
use interop::suites::gfs2_shared::{NOTHING, Stage, TestPlan};

use crate::Effort;
use crate::figure::{Figure, Goal};
use crate::gfs2::{Scale, take_values, warm_races};
use crate::race::Race;
use crate::report::Report;

/// The factor by which this benchmark shrinks the workloads of `bench gfs2`, because its shared disk is
/// small.
const PART: usize = 10;
const LARGE_MIB: usize = 64;

/// The report label and the mount options of each configuration in which GFS2 is benchmarked on a single
/// node.
const ALONE: [(&str, &str); 2] = [("lock_dlm", "noatime"), ("lock_nolock", "noatime,lockproto=lock_nolock")];
const TWO: &str = "lock_dlm, two nodes at once";

/// The target for lock requests and conversions per second in the DLM engine, on one core.
const LOCKS_A_SECOND: f64 = 500_000.0;

/// How long the benchmark drives the DLM's locking logic, without I/O, to measure its throughput.
const ENGINE_TIME: Duration = Duration::from_secs(1);

const ADDRESS: &str = "10.1.0.2:7001";

/// Runs the file workloads on one and two nodes, and measures lock and write latencies.
pub fn run(effort: Effort) -> anyhow::Result<Report> {
    let directory = tempfile::Builder::new().prefix("lockstep-bench").tempdir_in("/var/tmp")?;
    let amount = Scale { large_mib: LARGE_MIB, ..Scale::of(effort, directory.path())?.part(PART) };
    let mut figures = vec![engine(), framing()?];
    let stage = Stage::up(&TestPlan { nodes: 2, kinds: &[], fault: &NOTHING });
    stage.format(32)?;
    let names: Vec<&str> = ALONE.iter().map(|(name, _)| *name).chain([TWO]).collect();
    let mut races = warm_races("", &names);
    let bench = std::env::current_exe()?;
    let files = |top: &str| {
        format!(
            "mkdir -p {top} && {} files {top} {} {} {}",
            bench.display(),
            amount.tree.display(),
            amount.directories,
            amount.large_mib
        )
    };
    for _ in 0..effort.rounds {
        for (entrant, (_, options)) in ALONE.iter().enumerate() {
            stage.mount_with(0, options);
            let outputs = stage.lab.inside("a", &files("/clustered/a"));
            stage.unmount(0);
            take_values(&mut races, entrant, &outputs)?;
        }
        [0, 1].iter().for_each(|node| stage.mount_with(*node, ALONE[0].1));
        let outputs = std::thread::scope(|scope| {
            let work = |server: &'static str| {
                let words = files(&format!("/clustered/{server}"));
                let lab = &stage.lab;
                scope.spawn(move || lab.inside(server, &words))
            };
            ["a", "b"].map(work).map(|work| work.join().expect("the thread does not panic"))
        });
        slower(&mut races, &outputs)?;
        [0, 1].iter().for_each(|node| stage.unmount(*node));
    }
    figures.extend(locks(&stage, &bench.display().to_string())?);
    figures.extend(turns(&stage, &bench.display().to_string())?);
    Ok(Report { races, figures, ..Report::new(effort.seconds) })
}

/// Parses the benchmark output of two nodes that ran concurrently, and records the slower node's result for
/// each workload.
fn slower(races: &mut [Race], outputs: &[String; 2]) -> anyhow::Result<()> {
    let entrant = ALONE.len();
    for text in outputs {
        take_values(races, entrant, text)?;
    }
    for race in races {
        let is_rate = race.is_rate;
        let values = &mut race.entrants[entrant].1;
        let (one, other) = values.pop().zip(values.pop()).context("two have worked")?;
        values.push(if is_rate { one.min(other) } else { one.max(other) });
    }
    Ok(())
}

/// Measures the DLM engine's throughput on a single node, without I/O.
fn engine() -> Figure {
    let mut space = Lockspace::new(1, vec![1]);
    let begun = Instant::now();
    let mut done = 0_u64;
    let mut out: Vec<Effect> = Vec::new();
    while begun.elapsed() < ENGINE_TIME {
        for number in 0..1000_u32 {
            let name = format!("{:8x}{number:16x}", 2).into_bytes();
            let lock = space
                .request(&name, Mode::Ex, Flags::default(), true, 1, &mut out)
                .expect("the resource is unlocked");
            space
                .convert(lock, Mode::Pr, Flags::default(), [0; LVB_BYTES], 1, &mut out)
                .expect("the lock is granted");
            space.unlock(lock, Flags::default(), [0; LVB_BYTES], 1, &mut out).expect("the lock is granted");
            done += 2;
            out.clear();
        }
        space.drop_unused_resources(&mut out);
    }
    let rate = done as f64 / begun.elapsed().as_secs_f64();
    Figure::once("locks and conversions in the engine", rate, "/s", Some(Goal::AtLeast(LOCKS_A_SECOND)))
}

/// Measures what JSON adds to a lock request: encoding and decoding the request and its completion.
fn framing() -> anyhow::Result<Figure> {
    const TIMES: u32 = 20_000;
    let lock: u64 = 4711;
    let name: Vec<u8> = format!("{:8x}{:16x}", 2, 4711).into_bytes();
    let request =
        ClientRequest::Lock { lock, name, mode: Mode::Ex, flags: Flags::default(), wants_bast: true };
    let state = Lksb {
        mode: Some(Mode::Ex),
        lvb: [0; LVB_BYTES],
        is_lvb_invalid: false,
        is_demoted: false,
        is_alt_mode: false,
    };
    let event = ClientEvent::Completion { lock, result: LockResult::Granted, state: Some(state) };
    let begun = Instant::now();
    for _ in 0..TIMES {
        std::hint::black_box(frame::decode::<ClientRequest>(
            "request",
            &frame::encode("request", &request)?[4..],
        )?);
        std::hint::black_box(frame::decode::<ClientEvent>("event", &frame::encode("event", &event)?[4..])?);
    }
    Ok(Figure::once(
        "the JSON of a lock request and its reply",
        (begun.elapsed() / TIMES).as_secs_f64() * 1e6,
        "us",
        None,
    ))
}

/// Measures a client's lock latency with a local and with a remote lock master.
fn locks(stage: &Stage, bench: &str) -> anyhow::Result<Vec<Figure>> {
    let ping = stage.lab.inside("a", "ping -q -i 0.002 -c 500 10.1.0.3");
    let average =
        ping.lines().last().and_then(|line| line.split('/').nth(4)).context("ping printed no statistics")?;
    let round_trip_us = average.parse::<f64>()? * 1000.0;
    let mut other = stage.lab.command("nova", &["ssh", "b", &format!("{bench} plain locks --keep")]);
    let mut other = other.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut line = String::new();
    BufReader::new(other.stdout.take().context("it is piped")?).read_line(&mut line)?;
    ensure!(line.trim() == "ready", "the other node's locks: {line}");
    let outputs = stage.lab.inside("a", &format!("{bench} plain locks"));
    other.stdin.take().context("it is piped")?.write_all(b"\n")?;
    other.wait()?;
    let times: Vec<f64> = outputs.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    let [here, there] = times[..] else { anyhow::bail!("two times, not {outputs}") };
    let goal = Some(Goal::AtMost(2.0 * round_trip_us + 50.0));
    Ok(vec![
        Figure::once("a packet to the other node and back", round_trip_us, "us", None),
        Figure::once("a lock whose master is this node", here, "us", None),
        Figure::once("a lock whose master is the other one", there, "us", goal),
    ])
}

/// Benchmarks writes to one GFS2 file from two nodes, first with the nodes writing alternately and then with
/// both writing at once.
fn turns(stage: &Stage, bench: &str) -> anyhow::Result<Vec<Figure>> {
    [0, 1].iter().for_each(|node| stage.mount_with(*node, ALONE[0].1));
    stage.lab.inside("a", "touch /clustered/turns");
    let words = |begins: &str| format!("{bench} plain turns {ADDRESS} /clustered/turns {begins}");
    let mut first = stage.lab.command("nova", &["ssh", "a", &words("--begins")]);
    let mut first = first.stdout(Stdio::piped()).spawn()?;
    BufReader::new(first.stdout.as_mut().context("it is piped")?).read_line(&mut String::new())?;
    let outputs = stage.lab.inside("b", &words(""));
    first.wait()?;
    let writes = |server: &str| -> anyhow::Result<f64> {
        Ok(stage.lab.inside(server, &format!("{bench} plain writes /clustered/turns")).trim().parse()?)
    };
    let one = writes("a")?;
    let both = std::thread::scope(|scope| {
        let other = scope.spawn(|| writes("b"));
        Ok::<_, anyhow::Error>(writes("a")? + other.join().expect("the thread does not panic")?)
    })?;
    [0, 1].iter().for_each(|node| stage.unmount(*node));
    let times: Vec<f64> = outputs.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    let [theirs, own] = times[..] else { anyhow::bail!("two times, not {outputs}") };
    Ok(vec![
        Figure::once("a write to a file that the other node has written last", theirs / 1000.0, "ms", None),
        Figure::once("the next one", own / 1000.0, "ms", None),
        Figure::once("writes of one node to a file", one, "/s", None),
        Figure::once("writes of both at once to one file, together", both, "/s", None),
    ])
}
