//! Runs the same `gluster` commands on a Lockstep pool and a GlusterFS pool. Standard output, standard error
//! and the exit status must match.
//!
//! `commands/NAME.txt` has one shell command per line. It runs on the first server, unless the line starts
//! with `@1` for another server or `@web0` for the client. `#` starts a comment. Where Lockstep's output
//! differs on purpose, the expected lines follow the command, each prefixed with `>`, and a comment above
//! gives the reason. The prefix `10>` or `11>` limits such a line to one version of GlusterFS. A command
//! that starts with `10:` runs only beside that version.

use std::collections::{HashMap, VecDeque};
use std::fmt::Write;
use std::sync::LazyLock;

use anyhow::{bail, ensure};
use fixtures::container_pool::Implementation;
use fixtures::container_pool::Pool;
use fixtures::subprocess::Finished;
use regex::{Captures, Regex};

use super::{GlusterContext, NEEDS, version};
use crate::scenario::{Need, Scenario};

/// The number of servers in each of the two compared test pools. Most scenarios leave the last server
/// unprobed.
const SERVERS: usize = 3;

/// Patterns for the parts of `gluster` output that legitimately differ between a Lockstep pool and a
/// GlusterFS pool, each with the text that replaces it before the outputs are compared.
const PLACEHOLDERS: &[(&str, &str)] = &[
    // Processes: TCP port, RDMA port, online, pid.
    (r"\b\d{5} {5}0 {10}Y {7}\d+ *", "PORT 0 Y PID"),
    (r"N/A {7}N/A {8}Y {7}\d+ *", "N/A N/A Y PID"),
    (r"(TCP Port|Pid) ( *: )\d+ *", "$1$2NUMBER"),
    (r"<(port|tcp|pid)>\d+<", "<$1>NUMBER<"),
    // Disks: the loop device's number, and the space that handles take.
    (r"/dev/loop\d+ *", "DEVICE"),
    (r"(Disk Space Free|Free Inodes) ( *: ).*", "$1$2NUMBER"),
    (r"<(sizeFree|inodesFree)>\d+<", "<$1>NUMBER<"),
    // GlusterFS prints the file system's name here.
    (r"<inodeSize>\w+<", "<inodeSize>NUMBER<"),
    // The suggestions for a mistyped option need not be equal.
    (r"Did you mean .*\?", "Did you mean …?"),
    // The number depends on which part of GlusterFS refused.
    (r"<opErrno>(0|2|107|30800)<", "<opErrno>NUMBER<"),
    // The duration of a rebalance.
    (r"(?m) 0:\d\d:\d\d$", " DURATION"),
    (r"<runtime>\d+\.\d\d<", "<runtime>NUMBER<"),
    // Throughputs and timestamps.
    (r"Throughput .*", "Throughput"),
    (r"<(throughput|timeTaken)>.*<", "<$1>NUMBER<"),
    (r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d[ +.\d]*", "TIME"),
    (r"(?m)^ *\d+ (/.*) TIME", "SPEED $1 TIME"),
];

macro_rules! commands {
    ($($name:literal)*) => {
        &[$(Scenario {
            name: concat!("gluster-", $name),
            quick: false,
            needs: NEEDS,
            run: |context: &mut GlusterContext| {
                Pools::of(context)?.compare(include_str!(concat!("commands/", $name, ".txt")))
            },
        }),*]
    };
}

/// The test scenarios that compare `gluster` commands on Lockstep and on GlusterFS, and that can all reuse
/// the same two pools.
pub const COMMANDS: &[Scenario<GlusterContext>] = commands!["words" "create" "life" "set" "bricks" "rebalance" "looks" "disperse" "files" "locks" "quota" "bitrot" "trash" "thin-arbiter"];

/// The test scenarios that compare `gluster` commands on Lockstep and on GlusterFS, and that need new pools
/// because they probe or kill servers.
pub const OF_SERVERS: &[Scenario<GlusterContext>] = &[
    Scenario {
        name: "gluster-peers",
        quick: false,
        needs: NEEDS,
        run: |_| Pools::start(1)?.compare(include_str!("commands/peers.txt")),
    },
    Scenario {
        name: "gluster-dead",
        quick: false,
        needs: NEEDS,
        run: |_| Pools::start(SERVERS)?.compare(include_str!("commands/dead.txt")),
    },
    Scenario {
        name: "gluster-geo-commands",
        quick: false,
        needs: &[Need::All(NEEDS), Need::Path("/usr/sbin/sshd"), Need::Program("rsync")],
        run: |_| {
            let pools = Pools::start(1)?;
            [&pools.ours, &pools.originals].iter().try_for_each(|pool| pool.start_sshd(1))?;
            pools.compare(include_str!("commands/geo.txt"))
        },
    },
    Scenario { name: "gluster-strangers", quick: false, needs: NEEDS, run: |_| mixed_pool_is_refused() },
];

/// A Lockstep pool and a GlusterFS pool with the same number of servers, on which a test runs the same
/// commands.
pub struct Pools {
    ours: Pool,
    originals: Pool,
    /// The major version of GlusterFS, whose op-version both pools have.
    version: u32,
}

/// A pool cannot mix both implementations: a probe must fail in either direction.
fn mixed_pool_is_refused() -> anyhow::Result<()> {
    let pool = Pool::start(&[Implementation::Lockstep, Implementation::GlusterFs])?;
    for (server, other, reason) in [
        (0, 1, "pools of Lockstep and GlusterFS servers are not supported"),
        (1, 0, "does not support required op-version"),
    ] {
        let output = transcript(&pool, &format!("@{server} gluster peer probe gluster-0{other}-servers"))?;
        ensure!(output.contains(reason), "{output}");
        let peers = pool.run(server, "gluster peer status")?;
        ensure!(peers.starts_with("Number of Peers: 0"), "{peers}");
    }
    Ok(())
}

/// A `gluster` command that a test runs on both Lockstep and GlusterFS, with Lockstep's expected output if
/// the two are meant to differ.
struct Line<'a> {
    typed: &'a str,
    instead: Option<String>,
}

impl Pools {
    /// Starts a Lockstep pool and a GlusterFS pool for comparison, with the first `joined` servers of each as
    /// peers.
    fn start(joined: usize) -> anyhow::Result<Self> {
        let pool = |implementation| {
            let pool = Pool::start(&[implementation; SERVERS])?;
            pool.join(joined)?;
            anyhow::Ok(pool)
        };
        let ours = pool(Implementation::Lockstep)?;
        let version = version::major()?;
        if version > 10 {
            let raise = format!("gluster volume set all cluster.op-version {version}0000");
            for server in [0].into_iter().chain(joined..SERVERS) {
                ours.run(server, &raise)?;
            }
        }
        Ok(Self { ours, originals: pool(Implementation::GlusterFs)?, version })
    }

    /// The pools that most scenarios share, started on first use.
    fn of(context: &mut GlusterContext) -> anyhow::Result<&Self> {
        if context.pools.is_none() {
            context.pools = Some(Self::start(SERVERS - 1)?);
        }
        context.pools.as_ref().ok_or_else(|| anyhow::anyhow!("no pools"))
    }

    fn compare(&self, text: &str) -> anyhow::Result<()> {
        let mut expected = UuidNumbers::default();
        let mut found = UuidNumbers::default();
        let mut differences = String::new();
        for line in read(text, self.version) {
            let original = expected.replace(&transcript(&self.originals, line.typed)?);
            let ours = found.replace(&transcript(&self.ours, line.typed)?);
            let wanted = line.instead.as_ref().unwrap_or(&original);
            // Trailing white space would be invisible in the file.
            let is_wanted = match &line.instead {
                Some(instead) => ours.lines().map(str::trim_end).eq(instead.lines()),
                None => ours == original,
            };
            if !is_wanted {
                let (wanted, ours) = without_common_lines(wanted, &ours);
                let _ = writeln!(differences, "$ {}\nexpected:\n{wanted}ours:\n{ours}", line.typed);
            } else if line.instead.is_some() && ours == original {
                let _ = writeln!(
                    differences,
                    "$ {}\nhas an exception, but its output equals GlusterFS's",
                    line.typed
                );
            }
        }
        let cleared = [&self.ours, &self.originals].map(Pool::clear);
        ensure!(differences.is_empty(), "{differences}");
        cleared.into_iter().collect()
    }
}

/// Drops the lines with which both texts start, and those with which both end.
fn without_common_lines(one: &str, other: &str) -> (String, String) {
    let [mut one, mut other] =
        [one, other].map(|text| text.split_inclusive('\n').collect::<VecDeque<&str>>());
    while !one.is_empty() && one.front() == other.front() {
        one.pop_front();
        other.pop_front();
    }
    while !one.is_empty() && one.back() == other.back() {
        one.pop_back();
        other.pop_back();
    }
    (one.into_iter().collect(), other.into_iter().collect())
}

fn read(text: &str, version: u32) -> Vec<Line<'_>> {
    let mut lines: Vec<Line<'_>> = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let line = match line.strip_prefix("10: ") {
            Some(_) if version != 10 => continue,
            rest => rest.unwrap_or(line),
        };
        let exception =
            line.split_once('>').filter(|(only, _)| only.bytes().all(|byte| byte.is_ascii_digit()));
        match (exception, lines.last_mut()) {
            (Some((only, _)), _) if only.parse().is_ok_and(|only: u32| only != version) => {}
            (Some((_, output)), Some(last)) => {
                let instead = last.instead.get_or_insert_default();
                *instead += output.strip_prefix(' ').unwrap_or(output);
                *instead += "\n";
            }
            _ => lines.push(Line { typed: line, instead: None }),
        }
    }
    lines
}

/// Runs a command and returns its standard output, standard error and exit status as one text.
fn transcript(pool: &Pool, line: &str) -> anyhow::Result<String> {
    let (host, line) = line.strip_prefix('@').and_then(|line| line.split_once(' ')).unwrap_or(("0", line));
    let Finished { status, stdout, stderr } = match host {
        "web0" => pool.finish_at_client(line)?,
        _ => pool.finish(host.parse()?, line)?,
    };
    let Some(status) = status else { bail!("killed by a signal: {line}") };
    let mut text = stdout;
    if !text.is_empty() && !text.ends_with('\n') {
        text += "\\\n";
    }
    for line in stderr.lines() {
        let _ = writeln!(text, "error: {line}");
    }
    if status != 0 {
        let _ = writeln!(text, "status {status}");
    }
    Ok(text)
}

/// Replaces UUIDs with numbers in order of appearance, so that outputs match only if each UUID recurs in the
/// same places.
#[derive(Default)]
struct UuidNumbers(HashMap<String, usize>);

impl UuidNumbers {
    fn replace(&mut self, text: &str) -> String {
        static IDENTIFIER: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}").expect("an expression")
        });
        static OTHERS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
            PLACEHOLDERS.iter().map(|(from, to)| (Regex::new(from).expect("an expression"), *to)).collect()
        });
        let named = IDENTIFIER.replace_all(text, |found: &Captures<'_>| {
            let next = self.0.len() + 1;
            format!("UUID{}", self.0.entry(found[0].to_owned()).or_insert(next))
        });
        OTHERS.iter().fold(named.into_owned(), |text, (from, to)| from.replace_all(&text, *to).into_owned())
    }
}
