//! Runs Lockstep's lock manager in one lockspace with the kernel's DLM, in User Mode Linux.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::BufReader;
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cluster_engine::dlm::status::{Reply, Request};
use cluster_engine::dlm::{Answer, Change, Flags, Mode, News, Order, State, Told, VALUE_BYTES};
use cluster_format::dlm::lockspace_id;
use cluster_node::Locks;
use control::{Client, frame};
use tempfile::TempDir;

use crate::kernel_locks::SPACE;
use crate::scenario::{self, Need, Scenario, Selection};
use crate::side::Side;
use crate::tutorial::Seat;
use crate::uml::{KERNEL, MAILBOX, Node, Segment};

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path(KERNEL),
    Need::Path("/dev/net/tun"),
    Need::Program("unshare"),
    Need::Program("ip"),
];

/// The timeout for any expected event, which is longer than a recovery takes.
const PATIENCE: Duration = Duration::from_secs(30);

/// The node id and address of Lockstep's lock manager.
const OURS: (u32, &str) = (3, "172.16.16.5");

const fn scenario(
    name: &'static str,
    quick: bool,
    run: fn(&mut Table) -> anyhow::Result<()>,
) -> Scenario<Table> {
    Scenario { name, quick, needs: NEEDS, run }
}

const SCENARIOS: &[Scenario<Table>] = &[
    scenario("a-kernel-and-ours-give-way-to-each-other", true, give_way),
    scenario("a-kernel-dies", false, kernel_dies),
    scenario("a-kernel-leaves-and-comes-back", false, kernel_leaves),
    scenario("ours-dies-among-two-kernels", false, ours_dies),
    scenario("ours-leaves-and-comes-back", false, ours_leaves),
];

/// Runs the selected DLM scenarios in a network namespace, and returns whether all passed.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    if selection.list || !rustix::process::geteuid().is_root() {
        return scenario::run(SCENARIOS, selection, || bail!("not root"));
    }
    let segment = Segment::enter()?;
    segment.sit_at(OURS.1)?;
    let folder = tempfile::tempdir()?;
    // SAFETY: no thread has been started.
    unsafe { std::env::set_var("LOCKSTEP_RUN", folder.path()) };
    scenario::run(SCENARIOS, selection, || Ok(Table { segment, folder, scenes: 0 }))
}

/// The network segment and scratch directory that all scenarios share.
struct Table {
    segment: Segment,
    folder: TempDir,
    scenes: u32,
}

/// A User Mode Linux node that runs the kernel's DLM.
struct Kernel {
    node: Node,
    id: u32,
    said: PathBuf,
    /// The indexes of the output lines that have already been matched.
    heard: BTreeSet<usize>,
}

/// Lockstep's lock manager, with one client connected to it.
struct Ours {
    locks: Arc<Locks>,
    program: Option<(UnixStream, BufReader<UnixStream>)>,
    /// The nodes that count as alive.
    nodes: Vec<u32>,
}

fn number(seat: Seat) -> u32 {
    seat as u32 + 1
}

impl Table {
    fn kernel(&mut self, seat: Seat) -> anyhow::Result<Kernel> {
        self.scenes += 1;
        let folder = self.folder.path().join(self.scenes.to_string());
        fs::create_dir_all(&folder)?;
        let disk = folder.join("disk");
        File::create(&disk)?.set_len(1 << 20)?;
        let mut node = Node::boot(&self.segment, seat, &folder, &disk)?;
        let nodes: Vec<String> =
            Seat::ALL.map(|seat| format!("{}:{}", number(seat), seat.address())).into_iter().collect();
        let (me, id, interop) = (number(seat), lockspace_id(SPACE), std::env::current_exe()?);
        node.run(&format!(
            "set -e; modprobe dlm; mount -t configfs configfs /sys/kernel/config; mkfifo /run/orders
             {{ sleep 100000 >/run/orders & }} 2>/dev/null
             {} kernel-locks {me} {id} {} {}:{} </run/orders >{MAILBOX}/said 2>&1 &",
            interop.display(),
            nodes.join(" "),
            OURS.0,
            OURS.1,
        ))?;
        let mut kernel = Kernel { said: folder.join("said"), node, id: me, heard: BTreeSet::new() };
        kernel.hear("ready")?;
        Ok(kernel)
    }

    fn ours(&self) -> anyhow::Result<Ours> {
        let seats = Seat::ALL.map(|seat| (number(seat), seat.address()));
        let addresses = seats.into_iter().chain([OURS]);
        let addresses = addresses.map(|(id, address)| Ok((id, vec![address.parse::<IpAddr>()?])));
        let locks =
            Locks::new(OURS.0, addresses.collect::<anyhow::Result<BTreeMap<_, _>>>()?, || (u64::MAX, 0));
        let mut ours = Ours { locks, program: None, nodes: vec![1, 2, 3] };
        ours.join()?;
        Ok(ours)
    }
}

impl Kernel {
    fn order(&mut self, line: &str) -> anyhow::Result<()> {
        self.node.run(&format!("echo '{line}' >/run/orders")).map(drop)
    }

    /// Waits for an unmatched output line with the given prefix, and returns the rest of that line.
    fn hear(&mut self, begin: &str) -> anyhow::Result<String> {
        let until = Instant::now() + PATIENCE;
        loop {
            let said = fs::read_to_string(&self.said).unwrap_or_default();
            let mut news = said.lines().enumerate().filter(|(at, _)| !self.heard.contains(at));
            if let Some((at, line)) = news.find(|(_, line)| line.starts_with(begin)) {
                self.heard.insert(at);
                return Ok(line[begin.len()..].trim().to_owned());
            }
            ensure!(Instant::now() < until, "node {} did not print `{begin}`, but:\n{said}", self.id);
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Ours {
    /// Starts the lock manager, and connects a client that joins the lockspace.
    fn join(&mut self) -> anyhow::Result<()> {
        match self.locks.answer(Request::Start) {
            Reply::Done => {}
            other => bail!("{other:?}"),
        }
        let client = Client::connect(&cluster_conf::programs_socket(), PATIENCE)?;
        let stream = client.into_stream();
        stream.set_read_timeout(Some(PATIENCE))?;
        self.program = Some((stream.try_clone()?, BufReader::new(stream)));
        self.order(&Order::Join(SPACE.to_owned()))?;
        let until = Instant::now() + PATIENCE;
        while self.locks.parts().1.is_empty() {
            ensure!(Instant::now() < until, "the client does not join the lockspace");
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    fn order(&mut self, order: &Order) -> anyhow::Result<()> {
        let (to, _) = self.program.as_mut().context("no client is connected")?;
        Ok(frame::send(to, "order", None, order)?)
    }

    fn hear(&mut self) -> anyhow::Result<News> {
        let (_, from) = self.program.as_mut().context("no client is connected")?;
        let bytes = frame::receive(from, "news", Some(PATIENCE))?;
        Ok(frame::decode("news", &bytes)?)
    }

    fn change(&mut self, change: Change) {
        let own = self.locks.parts().0;
        let life = |node: u32| if node == OURS.0 { own } else { 0 };
        let lives = self.nodes.iter().map(|node| (*node, life(*node))).collect();
        let changes = BTreeMap::from([(SPACE.to_owned(), change)]);
        self.locks.change(Told { number: 0, lives, changes });
    }

    fn lock(&mut self, lock: u64, name: &str, mode: Mode) -> anyhow::Result<()> {
        let name = name.as_bytes().to_vec();
        self.order(&Order::Lock { lock, name, mode, flags: Flags::VALUE, wants_notice: true })
    }

    fn convert(&mut self, lock: u64, mode: Mode, value: &str) -> anyhow::Result<()> {
        let mut bytes = [0; VALUE_BYTES];
        bytes[..value.len()].copy_from_slice(value.as_bytes());
        self.order(&Order::Convert { lock, mode, flags: Flags::VALUE, value: bytes })
    }

    /// Waits until a lock's request is granted, and returns its status block.
    fn done(&mut self, lock: u64) -> anyhow::Result<State> {
        loop {
            match self.hear()? {
                News::Done { lock: done, answer: Answer::Granted, state: Some(state) } if done == lock => {
                    return Ok(state);
                }
                News::Blocking { lock: other, .. } if other != lock => {}
                other => bail!("{other:?}"),
            }
        }
    }
}

impl Drop for Ours {
    /// Stops the lock manager, because the next scenario needs its port.
    fn drop(&mut self) {
        self.locks.abandon();
        let ended = self.locks.answer(Request::Stop);
        assert!(matches!(ended, Reply::Done), "{ended:?}");
    }
}

fn value(state: &State) -> String {
    state.value.iter().take_while(|byte| **byte != 0).map(|byte| char::from(*byte)).collect()
}

/// Starts the lockspace on all given nodes, with them as its members.
fn start(kernels: &mut [&mut Kernel], ours: Option<&mut Ours>) -> anyhow::Result<()> {
    let mut members: Vec<u32> = kernels.iter().map(|kernel| kernel.id).collect();
    members.extend(ours.as_ref().map(|_| OURS.0));
    let line: String = members.iter().map(|node| format!(" {node}")).collect();
    for kernel in kernels {
        kernel.order(&format!("start{line}"))?;
    }
    if let Some(ours) = ours {
        ours.change(Change::Start { members, new: Vec::new(), first: 0 });
    }
    Ok(())
}

fn stop(kernels: &mut [&mut Kernel], ours: Option<&mut Ours>) -> anyhow::Result<()> {
    for kernel in kernels {
        kernel.order("stop")?;
    }
    if let Some(ours) = ours {
        ours.change(Change::Stop);
    }
    Ok(())
}

/// Sets up one kernel node and Lockstep as the members of a running lockspace.
fn pair(table: &mut Table) -> anyhow::Result<(Kernel, Ours)> {
    let (mut kernel, mut ours) = (table.kernel(Seat::First)?, table.ours()?);
    start(&mut [&mut kernel], Some(&mut ours))?;
    kernel.hear("joined")?;
    ensure!(matches!(ours.hear()?, News::Joined { slot: 1.. }));
    Ok((kernel, ours))
}

/// Enough resource names that each side is the directory node of some.
const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

fn give_way(table: &mut Table) -> anyhow::Result<()> {
    let (mut kernel, mut ours) = pair(table)?;
    take_turns(&mut kernel, &mut ours)
}

/// Each side in turn blocks the other's request, gets a callback, and passes a value block on.
fn take_turns(kernel: &mut Kernel, ours: &mut Ours) -> anyhow::Result<()> {
    for (name, lock) in NAMES.into_iter().zip(1..) {
        kernel.order(&format!("lock {name} EX"))?;
        ensure!(kernel.hear(&format!("{name} done"))?.starts_with('0'));
        ours.lock(lock, name, Mode::Pr)?;
        ensure!(kernel.hear(&format!("{name} blocks"))? == "PR");
        kernel.order(&format!("convert {name} CR kernel-{name}"))?;
        let state = ours.done(lock)?;
        ensure!(value(&state) == format!("kernel-{name}"), "{state:?}");
        ours.convert(lock, Mode::Ex, "")?;
        ensure!(kernel.hear(&format!("{name} blocks"))? == "EX");
        kernel.order(&format!("convert {name} NL"))?;
        ours.done(lock)?;
        kernel.order(&format!("convert {name} PW"))?;
        match ours.hear()? {
            News::Blocking { lock: blocking, mode: Mode::Pw } if blocking == lock => {}
            other => bail!("{other:?}"),
        }
        ours.convert(lock, Mode::Nl, &format!("ours-{name}"))?;
        ours.done(lock)?;
        kernel.hear(&format!("{name} done 0 ours-{name}"))?;
    }
    Ok(())
}

fn kernel_dies(table: &mut Table) -> anyhow::Result<()> {
    let (mut kernel, mut ours) = pair(table)?;
    take_turns(&mut kernel, &mut ours)?;
    // The kernel holds all locks in PW.
    for lock in 1..=NAMES.len() as u64 {
        ours.convert(lock, Mode::Ex, "")?;
    }
    drop(kernel);
    ours.nodes = vec![3];
    stop(&mut [], Some(&mut ours))?;
    start(&mut [], Some(&mut ours))?;
    for _ in NAMES {
        match ours.hear()? {
            News::Done { answer: Answer::Granted, state: Some(state), .. } => {
                ensure!(state.mode == Some(Mode::Ex) && state.is_value_invalid, "{state:?}");
            }
            other => bail!("{other:?}"),
        }
    }
    Ok(())
}

fn kernel_leaves(table: &mut Table) -> anyhow::Result<()> {
    let (mut kernel, mut ours) = pair(table)?;
    take_turns(&mut kernel, &mut ours)?;
    kernel.order("leave")?;
    stop(&mut [], Some(&mut ours))?;
    start(&mut [], Some(&mut ours))?;
    // The kernel waits three minutes if its FIN is not answered.
    kernel.hear("left")?;
    ours.convert(1, Mode::Ex, "")?;
    ours.done(1)?;
    kernel.hear("ready")?;
    stop(&mut [], Some(&mut ours))?;
    start(&mut [&mut kernel], Some(&mut ours))?;
    kernel.hear("joined")?;
    kernel.order("lock a CR")?;
    ours.hear()?;
    ours.convert(1, Mode::Nl, "again")?;
    ours.done(1)?;
    kernel.hear("a done 0 again").map(drop)
}

fn ours_dies(table: &mut Table) -> anyhow::Result<()> {
    let (mut first, mut ours) = pair(table)?;
    let mut second = table.kernel(Seat::Second)?;
    stop(&mut [&mut first], Some(&mut ours))?;
    start(&mut [&mut first, &mut second], Some(&mut ours))?;
    second.hear("joined")?;
    for (name, lock) in NAMES.into_iter().zip(1..) {
        ours.lock(lock, name, Mode::Ex)?;
        ours.done(lock)?;
        let waits = if lock % 2 == 0 { &mut first } else { &mut second };
        waits.order(&format!("lock {name} PR"))?;
    }
    ours.locks.abandon();
    stop(&mut [&mut first, &mut second], None)?;
    for kernel in [&mut first, &mut second] {
        kernel.order(&format!("lose {}", OURS.0))?;
    }
    start(&mut [&mut first, &mut second], None)?;
    for (name, lock) in NAMES.into_iter().zip(1..) {
        let waits = if lock % 2 == 0 { &mut first } else { &mut second };
        ensure!(waits.hear(&format!("{name} done"))?.starts_with('0'));
    }
    Ok(())
}

fn ours_leaves(table: &mut Table) -> anyhow::Result<()> {
    let (mut kernel, mut ours) = pair(table)?;
    take_turns(&mut kernel, &mut ours)?;
    ours.program = None;
    let until = Instant::now() + PATIENCE;
    while !ours.locks.used_lockspaces().is_empty() {
        ensure!(Instant::now() < until, "a client's locks outlive it");
        std::thread::sleep(Duration::from_millis(10));
    }
    stop(&mut [&mut kernel], Some(&mut ours))?;
    ours.change(Change::Drop);
    start(&mut [&mut kernel], None)?;
    match ours.locks.answer(Request::Stop) {
        Reply::Done => {}
        other => bail!("{other:?}"),
    }
    ours.join()?;
    stop(&mut [&mut kernel], None)?;
    start(&mut [&mut kernel], Some(&mut ours))?;
    ensure!(matches!(ours.hear()?, News::Joined { slot: 1.. }));
    // The kernel held the lock throughout, so the value block is still valid.
    ours.lock(1, "a", Mode::Cr)?;
    let state = ours.done(1)?;
    ensure!(!state.is_value_invalid && value(&state) == "ours-a", "{state:?}");
    Ok(())
}
