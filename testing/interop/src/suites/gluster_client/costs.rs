//! Upper bounds on the work that an operation causes, so that no change adds to it unnoticed (docs/dev/costs.md).

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::Lockstep;
use fixtures::container_pool::Pool;
use fixtures::has_parent_getattr;

use super::pair;
use crate::scenario::{Need, Scenario};
use crate::suites::gluster_servers::{GlusterContext, NEEDS};

const NEEDS_STRACE: &[Need] = &[Need::All(NEEDS), Need::Program("strace")];

const fn scenario(
    name: &'static str,
    run: fn(&mut GlusterContext) -> anyhow::Result<()>,
) -> Scenario<GlusterContext> {
    Scenario { name, quick: true, needs: NEEDS_STRACE, run }
}

pub const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("costs-replicated", |_| check(("replica 2", 2), None, REPLICATED)),
    scenario("costs-virt", |_| check(("replica 2", 2), Some("group virt"), VIRT)),
    scenario("costs-dispersed", |_| check(("disperse 6 redundancy 2", 3), None, DISPERSED)),
];

const COLUMNS: [&str; 5] = ["FUSE requests", "calls", "system calls", "xattr writes", "flushes"];

/// The counts for one operation, in the order of [`COLUMNS`]. The last three are sums over all bricks.
type Costs = [f64; 5];

/// A function of costs.py, the number of its operations, and their bounds. The fractions allow for what the first and last
/// operation and the timers add.
type Row = (&'static str, u32, Costs);

const REPLICATED: &[Row] = &[
    ("create", 200, [5.3, 5.5, 91.0, 14.8, 0.05]),
    ("extract", 200, [9.4, 11.9, 161.0, 21.2, 0.05]),
    ("mkdir", 200, [2.3, 8.5, 196.0, 18.3, 0.05]),
    ("unlink", 200, [3.3, 2.3, 34.9, 2.1, 0.05]),
    ("stream", 64, [1.3, 2.5, 22.9, 2.5, 0.1]),
    ("log", 2000, [1.1, 0.5, 6.0, 0.5, 0.05]),
    ("read_back", 2000, [3.1, 0.5, 6.0, 0.5, 0.05]),
    ("overwrite", 200, [1.2, 2.2, 19.9, 2.1, 0.05]),
];

const VIRT: &[Row] = &[
    ("stream", 128, [1.3, 4.5, 56.0, 4.6, 0.1]),
    ("log", 2000, [1.1, 0.5, 6.0, 0.5, 0.05]),
    ("overwrite", 200, [1.2, 2.2, 34.5, 2.2, 0.05]),
    ("overwrite_fdatasync", 200, [2.2, 4.5, 56.0, 2.3, 2.3]),
    ("overwrite_fsync", 200, [2.2, 8.3, 92.0, 4.2, 4.1]),
];

const DISPERSED: &[Row] = &[
    ("stream", 64, [1.3, 14.0, 61.0, 13.6, 0.2]),
    ("log", 2000, [1.1, 1.5, 19.0, 1.5, 0.05]),
    ("read_back", 2000, [3.1, 2.5, 25.0, 2.0, 0.05]),
];

const CHANGES_OF_NAMES: [&str; 4] = ["create", "extract", "mkdir", "unlink"];

/// Kernel timeouts and the delays of deferred requests expire in the middle of the work if the machine is busy.
const TRIES: u32 = 3;

const SERVERS: usize = 2;

/// The system calls whose number depends on timing: those that wait, use the network, or manage memory and threads. Only a
/// debug build calls fcntl(2) before each close.
const UNCOUNTED: &str = "futex clock_nanosleep restart_syscall sched_yield epoll_pwait epoll_ctl recvfrom sendmsg \
    brk mmap mremap munmap mprotect madvise clone3 rseq set_robust_list sigaltstack rt_sigprocmask sched_getaffinity exit \
    fcntl";

const START_TRACE: &str = "pids=$(pgrep -f ^glusterfsd)
    strace -f -qq -o /run/trace $(printf ' -p %s' $pids) > /dev/null 2>&1 & echo $! > /run/tracer
    for pid in $pids; do while grep -q 'TracerPid:.0$' /proc/$pid/task/*/status; do sleep 0.05; done; done";

/// Prints the name of each system call.
const END_TRACE: &str = r"pid=$(cat /run/tracer); kill $pid; while grep -qs 'State:.[^Z]' /proc/$pid/status; do sleep 0.05; done
    sed -nE 's/^[0-9]+ +([a-z0-9_]+)\(.*/\1/p' /run/trace";

/// `geometry` has the words of `volume create`, and the number of bricks on each server.
fn check((geometry, pairs): (&str, u32), option: Option<&str>, rows: &[Row]) -> anyhow::Result<()> {
    let pool = Pool::joined(&[Lockstep; SERVERS])?;
    let bricks: Vec<String> = (0..pairs).map(pair).collect();
    pool.run(0, &format!("gluster --mode=script volume create v {geometry} {} force", bricks.join(" ")))?;
    for option in option.into_iter().chain(["storage.health-check-interval 0"]) {
        pool.run(0, &format!("gluster --mode=script volume set v {option}"))?;
    }
    pool.run(0, "gluster volume start v && gluster volume heal v disable")?;
    pool.mount("v", Lockstep)?;
    pool.run_at_client(concat!("cat > /run/costs.py <<'END'\n", include_str!("costs.py"), "END"))?;
    let mut excesses = Vec::new();
    for &(operation, count, mut bounds) in rows {
        bounds[0] += f64::from(u8::from(has_parent_getattr() && CHANGES_OF_NAMES.contains(&operation)));
        let mut least: Costs = [f64::INFINITY; 5];
        for _ in 0..TRIES {
            let costs = measure(&pool, operation, count).context(operation)?;
            least = std::array::from_fn(|column| least[column].min(costs[column]));
            if least.iter().zip(bounds).all(|(cost, bound)| *cost <= bound) {
                break;
            }
        }
        println!("{operation:20} {least:6.2?}");
        for ((what, cost), bound) in COLUMNS.iter().zip(least).zip(bounds) {
            excesses
                .extend((cost > bound).then(|| format!("{operation}: {cost:.2} {what}, at most {bound}")));
        }
    }
    ensure!(excesses.is_empty(), "{}", excesses.join("\n"));
    Ok(())
}

fn measure(pool: &Pool, operation: &str, count: u32) -> anyhow::Result<Costs> {
    let run =
        |step: &str| pool.run_at_client(&format!("cd /mnt/v && python3 /run/costs.py {operation} {step}"));
    run("prepare")?;
    (0..SERVERS).try_for_each(|server| pool.run(server, START_TRACE).map(drop))?;
    let of_mount = run(&count.to_string())?;
    let traces =
        (0..SERVERS).map(|server| pool.run(server, END_TRACE)).collect::<anyhow::Result<String>>()?;
    pool.run_at_client(&format!("rm -r /mnt/v/{operation}"))?;

    let (requests, calls) = of_mount.trim().split_once(' ').context("the mount's counts")?;
    let counted = || traces.lines().filter(|name| !UNCOUNTED.split_whitespace().any(|other| other == *name));
    ensure!(counted().count() >= 64, "strace has not seen the bricks' work");
    let totals = [
        requests.parse()?,
        calls.parse()?,
        counted().count(),
        counted().filter(|name| name.ends_with("setxattr") || name.ends_with("removexattr")).count(),
        counted().filter(|name| matches!(*name, "fsync" | "fdatasync" | "syncfs")).count(),
    ];
    Ok(totals.map(|total| total as f64 / f64::from(count)))
}
