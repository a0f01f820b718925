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
use cluster_api::dlm::admin::{Reply, Request};
use cluster_engine::dlm::{
    ClientEvent, ClientRequest, Flags, LVB_BYTES, Lksb, LockResult, LockspaceCommand, LockspaceUpdate, Mode,
};
use cluster_format::dlm::lockspace_id;
use cluster_node::host::System;
use cluster_node::{DlmService, Protocol};
use control::{Client, frame};
use tempfile::TempDir;

use crate::drbd_node::DrbdNode;
use crate::kernel_locks::LOCKSPACE;
use crate::scenario::{self, Need, Scenario, Selection};
use crate::tutorial::Host;
use crate::uml::{KERNEL, MAILBOX, Node, Segment};

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path(KERNEL),
    Need::Path("/dev/net/tun"),
    Need::Program("unshare"),
    Need::Program("ip"),
];

/// The timeout for any expected event, which is longer than a recovery takes.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The node id and IP address with which Lockstep's lock manager joins the kernel DLM nodes in these tests.
const OURS: (u32, &str) = (3, "172.16.16.5");

const fn scenario(
    name: &'static str,
    quick: bool,
    run: fn(&mut Fixture) -> anyhow::Result<()>,
) -> Scenario<Fixture> {
    Scenario { name, quick, needs: NEEDS, run }
}

const SCENARIOS: &[Scenario<Fixture>] = &[
    scenario("a-kernel-and-ours-give-way-to-each-other", true, blocking_callbacks),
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
    segment.add_address(OURS.1)?;
    let directory = tempfile::tempdir()?;
    // SAFETY: no thread has been started.
    unsafe { std::env::set_var("LOCKSTEP_RUN", directory.path()) };
    scenario::run(SCENARIOS, selection, || Ok(Fixture { segment, directory, kernels_booted: 0 }))
}

/// The network segment and scratch directory that all DLM interop scenarios share.
struct Fixture {
    segment: Segment,
    directory: TempDir,
    kernels_booted: u32,
}

/// A User Mode Linux node that runs the kernel's DLM.
struct Kernel {
    node: Node,
    id: u32,
    output: PathBuf,
    /// The indexes of the kernel node's output lines that a test has already matched.
    consumed: BTreeSet<usize>,
}

/// Lockstep's lock manager, with one client connected to it.
struct Ours {
    dlm: Arc<DlmService>,
    client: Option<(UnixStream, BufReader<UnixStream>)>,
    /// The ids of the nodes that the test reports to Lockstep's lock manager as cluster members.
    nodes: Vec<u32>,
}

fn node_id(seat: Host) -> u32 {
    seat as u32 + 1
}

impl Fixture {
    fn kernel(&mut self, seat: Host) -> anyhow::Result<Kernel> {
        self.kernels_booted += 1;
        let directory = self.directory.path().join(self.kernels_booted.to_string());
        fs::create_dir_all(&directory)?;
        let disk = directory.join("disk");
        File::create(&disk)?.set_len(1 << 20)?;
        let mut node = Node::boot(&self.segment, seat, &directory, &disk)?;
        let nodes: Vec<String> =
            Host::ALL.map(|seat| format!("{}:{}", node_id(seat), seat.address())).into_iter().collect();
        let me = node_id(seat);
        let id = lockspace_id(LOCKSPACE);
        let interop = std::env::current_exe()?;
        node.run(&format!(
            "set -e; modprobe dlm; mount -t configfs configfs /sys/kernel/config; mkfifo /run/orders
             {{ sleep 100000 >/run/orders & }} 2>/dev/null
             {} kernel-locks {me} {id} {} {}:{} </run/orders >{MAILBOX}/said 2>&1 &",
            interop.display(),
            nodes.join(" "),
            OURS.0,
            OURS.1,
        ))?;
        let mut kernel = Kernel { output: directory.join("said"), node, id: me, consumed: BTreeSet::new() };
        kernel.expect_line("ready")?;
        Ok(kernel)
    }

    fn ours(&self) -> anyhow::Result<Ours> {
        let seats = Host::ALL.map(|seat| (node_id(seat), seat.address()));
        let addresses = seats.into_iter().chain([OURS]);
        let addresses = addresses.map(|(id, address)| Ok((id, vec![address.parse::<IpAddr>()?])));
        let addresses = addresses.collect::<anyhow::Result<BTreeMap<_, _>>>()?;
        let dlm =
            DlmService::new(Arc::new(System::default()), OURS.0, Protocol::Coordinated, addresses, || {
                (u64::MAX, 0)
            });
        let mut ours = Ours { dlm, client: None, nodes: vec![1, 2, 3] };
        ours.join()?;
        Ok(ours)
    }
}

impl Kernel {
    fn send(&mut self, line: &str) -> anyhow::Result<()> {
        self.node.run(&format!("echo '{line}' >/run/orders")).map(drop)
    }

    /// Waits until this kernel DLM test node has printed a line that starts with `prefix` and that no earlier
    /// call has returned. Returns the rest of that line.
    fn expect_line(&mut self, prefix: &str) -> anyhow::Result<String> {
        let until = Instant::now() + TIMEOUT;
        loop {
            let output = fs::read_to_string(&self.output).unwrap_or_default();
            let mut unread = output.lines().enumerate().filter(|(at, _)| !self.consumed.contains(at));
            if let Some((at, line)) = unread.find(|(_, line)| line.starts_with(prefix)) {
                self.consumed.insert(at);
                return Ok(line[prefix.len()..].trim().to_owned());
            }
            ensure!(Instant::now() < until, "node {} did not print `{prefix}`, but:\n{output}", self.id);
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Ours {
    /// Starts Lockstep's lock manager, and connects a test client that joins the lockspace.
    fn join(&mut self) -> anyhow::Result<()> {
        match self.dlm.handle_request(Request::Start) {
            Reply::Done => {}
            other => bail!("{other:?}"),
        }
        let client = Client::connect(&cluster_conf::dlm_client_socket(), TIMEOUT)?;
        let stream = client.into_stream();
        stream.set_read_timeout(Some(TIMEOUT))?;
        self.client = Some((stream.try_clone()?, BufReader::new(stream)));
        self.send(&ClientRequest::Join(LOCKSPACE.to_owned()))?;
        let until = Instant::now() + TIMEOUT;
        while self.dlm.reports().1.is_empty() {
            ensure!(Instant::now() < until, "the client does not join the lockspace");
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    fn send(&mut self, request: &ClientRequest) -> anyhow::Result<()> {
        let (to, _) = self.client.as_mut().context("no client is connected")?;
        Ok(frame::send(to, "order", None, request)?)
    }

    fn receive(&mut self) -> anyhow::Result<ClientEvent> {
        let (_, from) = self.client.as_mut().context("no client is connected")?;
        let bytes = frame::receive(from, "news", Some(TIMEOUT))?;
        Ok(frame::decode("news", &bytes)?)
    }

    fn change(&mut self, change: LockspaceCommand) {
        let own = self.dlm.reports().0;
        let incarnation = |node: u32| if node == OURS.0 { own } else { 0 };
        let incarnations = self.nodes.iter().map(|node| (*node, incarnation(*node))).collect();
        let changes = BTreeMap::from([(LOCKSPACE.to_owned(), change)]);
        self.dlm.apply_update(LockspaceUpdate { number: 0, incarnations, changes });
    }

    fn lock(&mut self, lock: u64, name: &str, mode: Mode) -> anyhow::Result<()> {
        let name = name.as_bytes().to_vec();
        self.send(&ClientRequest::Lock { lock, name, mode, flags: Flags::VALBLK, wants_bast: true })
    }

    fn convert(&mut self, lock: u64, mode: Mode, value: &str) -> anyhow::Result<()> {
        let mut bytes = [0; LVB_BYTES];
        bytes[..value.len()].copy_from_slice(value.as_bytes());
        self.send(&ClientRequest::Convert { lock, mode, flags: Flags::VALBLK, lvb: bytes })
    }

    /// Waits until a lock's request is granted, and returns its status block.
    fn await_grant(&mut self, lock: u64) -> anyhow::Result<Lksb> {
        loop {
            match self.receive()? {
                ClientEvent::Completion { lock: done, result: LockResult::Granted, state: Some(state) }
                    if done == lock =>
                {
                    return Ok(state);
                }
                ClientEvent::Blocking { lock: other, .. } if other != lock => {}
                other => bail!("{other:?}"),
            }
        }
    }
}

impl Drop for Ours {
    /// Stops the lock manager, because the next scenario needs its port.
    fn drop(&mut self) {
        self.dlm.abandon();
        let ended = self.dlm.handle_request(Request::Stop);
        assert!(matches!(ended, Reply::Done), "{ended:?}");
    }
}

fn value(state: &Lksb) -> String {
    state.lvb.iter().take_while(|byte| **byte != 0).map(|byte| char::from(*byte)).collect()
}

/// Starts the test lockspace on the given kernel nodes and, optionally, on Lockstep's node, with all of them
/// as its members.
fn start(kernels: &mut [&mut Kernel], ours: Option<&mut Ours>) -> anyhow::Result<()> {
    let mut members: Vec<u32> = kernels.iter().map(|kernel| kernel.id).collect();
    members.extend(ours.as_ref().map(|_| OURS.0));
    let line: String = members.iter().map(|node| format!(" {node}")).collect();
    for kernel in kernels {
        kernel.send(&format!("start{line}"))?;
    }
    if let Some(ours) = ours {
        ours.change(LockspaceCommand::Start { members, new: Vec::new(), initial_sequence: 0 });
    }
    Ok(())
}

fn stop(kernels: &mut [&mut Kernel], ours: Option<&mut Ours>) -> anyhow::Result<()> {
    for kernel in kernels {
        kernel.send("stop")?;
    }
    if let Some(ours) = ours {
        ours.change(LockspaceCommand::Stop);
    }
    Ok(())
}

/// Sets up one node with the kernel's DLM and one with Lockstep's as the members of a running lockspace.
fn pair(fixture: &mut Fixture) -> anyhow::Result<(Kernel, Ours)> {
    let mut kernel = fixture.kernel(Host::First)?;
    let mut ours = fixture.ours()?;
    start(&mut [&mut kernel], Some(&mut ours))?;
    kernel.expect_line("joined")?;
    ensure!(matches!(ours.receive()?, ClientEvent::Joined { slot: 1.., .. }));
    Ok((kernel, ours))
}

/// The DLM resource names for the tests. There are enough that the kernel and Lockstep are each the directory
/// node for some.
const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

fn blocking_callbacks(fixture: &mut Fixture) -> anyhow::Result<()> {
    let (mut kernel, mut ours) = pair(fixture)?;
    take_turns(&mut kernel, &mut ours)
}

/// The kernel DLM and Lockstep take turns: each blocks the other's lock request, gets a blocking callback,
/// and passes on a lock value block.
fn take_turns(kernel: &mut Kernel, ours: &mut Ours) -> anyhow::Result<()> {
    for (name, lock) in NAMES.into_iter().zip(1..) {
        kernel.send(&format!("lock {name} EX"))?;
        ensure!(kernel.expect_line(&format!("{name} done"))?.starts_with('0'));
        ours.lock(lock, name, Mode::Pr)?;
        ensure!(kernel.expect_line(&format!("{name} blocks"))? == "PR");
        kernel.send(&format!("convert {name} CR kernel-{name}"))?;
        let state = ours.await_grant(lock)?;
        ensure!(value(&state) == format!("kernel-{name}"), "{state:?}");
        ours.convert(lock, Mode::Ex, "")?;
        ensure!(kernel.expect_line(&format!("{name} blocks"))? == "EX");
        kernel.send(&format!("convert {name} NL"))?;
        ours.await_grant(lock)?;
        kernel.send(&format!("convert {name} PW"))?;
        match ours.receive()? {
            ClientEvent::Blocking { lock: blocking, mode: Mode::Pw } if blocking == lock => {}
            other => bail!("{other:?}"),
        }
        ours.convert(lock, Mode::Nl, &format!("ours-{name}"))?;
        ours.await_grant(lock)?;
        kernel.expect_line(&format!("{name} done 0 ours-{name}"))?;
    }
    Ok(())
}

fn kernel_dies(fixture: &mut Fixture) -> anyhow::Result<()> {
    let (mut kernel, mut ours) = pair(fixture)?;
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
        match ours.receive()? {
            ClientEvent::Completion { result: LockResult::Granted, state: Some(state), .. } => {
                ensure!(state.mode == Some(Mode::Ex) && state.is_lvb_invalid, "{state:?}");
            }
            other => bail!("{other:?}"),
        }
    }
    Ok(())
}

fn kernel_leaves(fixture: &mut Fixture) -> anyhow::Result<()> {
    let (mut kernel, mut ours) = pair(fixture)?;
    take_turns(&mut kernel, &mut ours)?;
    kernel.send("leave")?;
    stop(&mut [], Some(&mut ours))?;
    start(&mut [], Some(&mut ours))?;
    // The kernel waits three minutes if its FIN is not answered.
    kernel.expect_line("left")?;
    ours.convert(1, Mode::Ex, "")?;
    ours.await_grant(1)?;
    kernel.expect_line("ready")?;
    stop(&mut [], Some(&mut ours))?;
    start(&mut [&mut kernel], Some(&mut ours))?;
    kernel.expect_line("joined")?;
    kernel.send("lock a CR")?;
    ours.receive()?;
    ours.convert(1, Mode::Nl, "again")?;
    ours.await_grant(1)?;
    kernel.expect_line("a done 0 again").map(drop)
}

fn ours_dies(fixture: &mut Fixture) -> anyhow::Result<()> {
    let (mut first, mut ours) = pair(fixture)?;
    let mut second = fixture.kernel(Host::Second)?;
    stop(&mut [&mut first], Some(&mut ours))?;
    start(&mut [&mut first, &mut second], Some(&mut ours))?;
    second.expect_line("joined")?;
    for (name, lock) in NAMES.into_iter().zip(1..) {
        ours.lock(lock, name, Mode::Ex)?;
        ours.await_grant(lock)?;
        let waits = if lock % 2 == 0 { &mut first } else { &mut second };
        waits.send(&format!("lock {name} PR"))?;
    }
    ours.dlm.abandon();
    stop(&mut [&mut first, &mut second], None)?;
    for kernel in [&mut first, &mut second] {
        kernel.send(&format!("lose {}", OURS.0))?;
    }
    start(&mut [&mut first, &mut second], None)?;
    for (name, lock) in NAMES.into_iter().zip(1..) {
        let waits = if lock % 2 == 0 { &mut first } else { &mut second };
        ensure!(waits.expect_line(&format!("{name} done"))?.starts_with('0'));
    }
    Ok(())
}

fn ours_leaves(fixture: &mut Fixture) -> anyhow::Result<()> {
    let (mut kernel, mut ours) = pair(fixture)?;
    take_turns(&mut kernel, &mut ours)?;
    ours.client = None;
    let until = Instant::now() + TIMEOUT;
    while !ours.dlm.used_lockspaces().is_empty() {
        ensure!(Instant::now() < until, "a client's locks outlive it");
        std::thread::sleep(Duration::from_millis(10));
    }
    stop(&mut [&mut kernel], Some(&mut ours))?;
    ours.change(LockspaceCommand::Drop);
    start(&mut [&mut kernel], None)?;
    match ours.dlm.handle_request(Request::Stop) {
        Reply::Done => {}
        other => bail!("{other:?}"),
    }
    ours.join()?;
    stop(&mut [&mut kernel], None)?;
    start(&mut [&mut kernel], Some(&mut ours))?;
    ensure!(matches!(ours.receive()?, ClientEvent::Joined { slot: 1.., .. }));
    // The kernel held the lock throughout, so the value block is still valid.
    ours.lock(1, "a", Mode::Cr)?;
    let state = ours.await_grant(1)?;
    ensure!(!state.is_lvb_invalid && value(&state) == "ours-a", "{state:?}");
    Ok(())
}
