//! Drives the kernel's DLM on one node without dlm_controld. The test sends the membership changes that
//! dlm_controld would.
//!
//! Commands are read as lines: `lock NAME MODE`, `convert NAME MODE [VALUE]`, `unlock NAME`, `stop`, `start
//! NODE…`, `lose NODE` and `leave`. Callbacks are printed as `NAME done STATUS VALUE` and `NAME blocks MODE`.
//!
//! Nodes and members are configured through configfs (`/sys/kernel/config/dlm`). A process that has
//! `dlm-monitor` open creates the lockspace through `dlm-control`, and controls it in `/sys/kernel/dlm/NAME`.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, Read, Write};
use std::net::Ipv4Addr;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{CWD, FileType, Mode as FileMode, makedev, mknodat};

/// The name of the lockspace that the tests use.
pub const LOCKSPACE: &str = "test";

const CLUSTER: &str = "/sys/kernel/config/dlm/cluster";

/// The version of the DLM's user-space interface (`DLM_DEVICE_VERSION_…`).
const VERSION: [u32; 3] = [6, 0, 2];

/// Commands of the user-space interface (`DLM_USER_…`).
const LOCK: u8 = 1;
const UNLOCK: u8 = 2;
const CREATE: u8 = 4;
const REMOVE: u8 = 5;

/// `DLM_USER_LSFLG_FORCEFREE`: leaves the lockspace even if it has locks, as GFS2 does.
const FORCE: u32 = 2;

/// Lock flags (`DLM_LKF_…`).
const CONVERT: u32 = 0x4;
const VALBLK: u32 = 0x8;

const MODES: [&str; 6] = ["NL", "CR", "CW", "PR", "PW", "EX"];

/// The nodes and lockspace id with which to configure the kernel's DLM
#[derive(Debug, Args)]
pub struct Nodes {
    /// This node's id
    me: u32,
    /// The lockspace's global id
    id: u32,
    /// All nodes: `NUMBER:ADDRESS`
    #[arg(required = true)]
    nodes: Vec<String>,
}

/// The test's locks in the kernel's DLM, keyed by the tag that their callbacks carry. Each has its resource
/// name and the kernel's lock id.
type LockTable = Arc<Mutex<BTreeMap<u64, (String, u32)>>>;

impl Nodes {
    /// Configures the kernel's DLM, then executes commands from standard input until it ends.
    pub fn serve(&self) -> anyhow::Result<()> {
        fs::create_dir(CLUSTER).context(CLUSTER)?;
        for node in &self.nodes {
            let (number, address) = node.split_once(':').context("NUMBER:ADDRESS")?;
            let directory = format!("{CLUSTER}/comms/{number}");
            fs::create_dir(&directory)?;
            put(&format!("{directory}/nodeid"), number)?;
            // struct sockaddr_storage
            let mut sockaddr = vec![2, 0, 0, 0];
            sockaddr.extend(address.parse::<Ipv4Addr>()?.octets());
            sockaddr.resize(128, 0);
            put(&format!("{directory}/addr"), sockaddr)?;
            if number.parse() == Ok(self.me) {
                put(&format!("{directory}/local"), "1")?;
            }
        }
        // The kernel creates lockspaces only while a process has this device open.
        let _monitor = device("dlm-monitor")?;
        let mut lines = std::io::stdin().lock().lines().map_while(Result::ok);
        while self.run_lockspace(&mut lines)? {}
        Ok(())
    }

    /// Makes the kernel's DLM join the test lockspace, and executes the test's commands from `lines` until
    /// `leave`. Returns `false` if the input ends first.
    fn run_lockspace(&self, lines: &mut impl Iterator<Item = String>) -> anyhow::Result<bool> {
        fs::create_dir(format!("{CLUSTER}/spaces/{LOCKSPACE}"))?;
        let mut control = device("dlm-control")?;
        let minor = {
            let mut control = control.try_clone()?;
            std::thread::spawn(move || {
                let params =
                    [&0_u32.to_le_bytes()[..], &0_u32.to_le_bytes(), LOCKSPACE.as_bytes(), &[0]].concat();
                // The minor is what write(2) returns.
                control.write(&request(CREATE, &params))
            })
        };
        let space = PathBuf::from(format!("/sys/kernel/dlm/{LOCKSPACE}"));
        while !space.join("control").exists() {
            std::thread::sleep(Duration::from_millis(10));
        }
        println!("ready");
        let Some(first) = lines.next() else { return Ok(false) };
        set_members(first.split(' ').skip(1))?;
        put(&format!("{}/id", space.display()), self.id.to_string())?;
        put(&format!("{}/control", space.display()), "1")?;
        put(&format!("{}/event_done", space.display()), "0")?;
        let minor = minor.join().expect("the thread does not panic").context("a lockspace")? as u32;
        println!("joined");
        let mut locks = device(&format!("dlm_{LOCKSPACE}"))?;
        let known = LockTable::default();
        let mut results = locks.try_clone()?;
        let names = Arc::clone(&known);
        let ends = Arc::new(AtomicBool::new(false));
        let shutdown_flag = Arc::clone(&ends);
        let printer = std::thread::spawn(move || print_results(&mut results, &names, &shutdown_flag));
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            match words[..] {
                ["stop"] => put(&format!("{}/control", space.display()), "0")?,
                ["start", ..] => {
                    set_members(words[1..].iter().copied())?;
                    put(&format!("{}/control", space.display()), "1")?;
                }
                ["lose", node] => fs::remove_dir(format!("{CLUSTER}/comms/{node}"))?,
                ["leave"] => {
                    ends.store(true, Relaxed);
                    printer.join().expect("the thread does not panic")?;
                    drop(locks);
                    let params = [&FORCE.to_le_bytes()[..], &minor.to_le_bytes()].concat();
                    let removed = std::thread::spawn(move || control.write(&request(REMOVE, &params)));
                    // Acknowledge the kernel's uevent, as dlm_controld would.
                    std::thread::sleep(Duration::from_millis(200));
                    let _ = put(&format!("{}/event_done", space.display()), "0");
                    removed.join().expect("the thread does not panic").context("leaving")?;
                    set_members([].into_iter())?;
                    fs::remove_dir(format!("{CLUSTER}/spaces/{LOCKSPACE}"))?;
                    println!("left");
                    return Ok(true);
                }
                [what, name, ..] => {
                    let order = lock_request(what, name, &words[2..], &known)?;
                    if let Err(why) = locks.write(&order) {
                        println!("{name} refused {why}");
                    }
                }
                _ => bail!("unknown command `{line}`"),
            }
        }
        Ok(false)
    }
}

fn put(path: &str, bytes: impl AsRef<[u8]>) -> anyhow::Result<()> {
    OpenOptions::new()
        .write(true)
        .open(path)
        .and_then(|mut file| file.write_all(bytes.as_ref()))
        .context(path.to_owned())
}

fn set_members<'a>(members: impl Iterator<Item = &'a str>) -> anyhow::Result<()> {
    let members: Vec<&str> = members.collect();
    let directory = format!("{CLUSTER}/spaces/{LOCKSPACE}/nodes");
    for known in fs::read_dir(&directory)? {
        let known = known?;
        if !members.contains(&&*known.file_name().to_string_lossy()) {
            fs::remove_dir(known.path())?;
        }
    }
    for member in members {
        let directory = format!("{directory}/{member}");
        if !Path::new(&directory).exists() {
            fs::create_dir(&directory)?;
            put(&format!("{directory}/nodeid"), member)?;
        }
    }
    Ok(())
}

/// Opens a misc device, creating its node under /run because no udev runs here.
fn device(name: &str) -> anyhow::Result<File> {
    let known = fs::read_to_string("/proc/misc")?;
    let minor = known.lines().find_map(|line| line.trim().strip_suffix(name)?.trim().parse().ok());
    let minor = minor.with_context(|| format!("no device {name}"))?;
    let path = format!("/run/{name}");
    if !Path::new(&path).exists() {
        mknodat(CWD, &path, FileType::CharacterDevice, FileMode::from_raw_mode(0o600), makedev(10, minor))?;
    }
    OpenOptions::new().read(true).write(true).open(&path).context(path)
}

/// Encodes a `struct dlm_write_request` with the given command and parameters.
fn request(command: u8, rest: &[u8]) -> Vec<u8> {
    let version: Vec<u8> = VERSION.iter().flat_map(|part| part.to_le_bytes()).collect();
    let mut bytes = [&version[..], &[command, 1, 0, 0], rest].concat();
    // Pad to the size of the largest member of the union.
    bytes.resize(bytes.len().max(16 + 104), 0);
    bytes
}

/// Encodes a lock command as `struct dlm_lock_params`. Its callbacks carry a tag that identifies the lock.
fn lock_request(what: &str, name: &str, words: &[&str], known: &LockTable) -> anyhow::Result<Vec<u8>> {
    let mut known = known.lock();
    let found = known.iter().find(|(_, (other, _))| other == name).map(|(tag, (_, id))| (*tag, *id));
    let mode = words.first().and_then(|mode| MODES.iter().position(|known| known == mode)).unwrap_or(0) as u8;
    let (command, flags, (tag, id)) = match (what, found) {
        ("lock", None) => {
            let tag = known.keys().next_back().map_or(1, |last| last + 1);
            known.insert(tag, (name.to_owned(), 0));
            (LOCK, VALBLK, (tag, 0))
        }
        ("convert", Some(found)) => (LOCK, CONVERT | VALBLK, found),
        ("unlock", Some(found)) => (UNLOCK, 0, found),
        _ => bail!("invalid command `{what} {name}`"),
    };
    let mut value = words.get(1).copied().unwrap_or_default().as_bytes().to_vec();
    value.resize(32, 0);
    let mut bytes = vec![mode, name.len() as u8, 0, 0];
    bytes.extend([flags, id, 0].iter().flat_map(|word| word.to_le_bytes()));
    // xid, timeout, the parameter and address of both callbacks, and the status block's address.
    bytes.extend([0, 0, tag, 1, tag, 1, 1].iter().flat_map(|word: &u64| word.to_le_bytes()));
    bytes.extend(value);
    bytes.extend(name.as_bytes());
    Ok(request(command, &bytes))
}

/// Reads `struct dlm_lock_result`s from the device and prints them, until shutdown.
fn print_results(results: &mut File, known: &LockTable, ends: &AtomicBool) -> anyhow::Result<()> {
    let mut bytes = [0; 4096];
    let timeout = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
    while !ends.load(Relaxed) {
        if poll(&mut [PollFd::new(results, PollFlags::IN)], Some(&timeout))? == 0 {
            continue;
        }
        let length = results.read(&mut bytes)?;
        if length < 72 {
            continue;
        }
        let word = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        let tag = u64::from(word(24));
        let mut known = known.lock();
        let Some((name, id)) = known.get_mut(&tag) else { continue };
        let status = word(40) as i32;
        let blocked = bytes[64];
        if blocked != 0 {
            println!("{name} blocks {}", MODES[usize::from(blocked)]);
            continue;
        }
        *id = word(44);
        let value = match word(68) as usize {
            0 => &[][..],
            at => bytes.get(at..at + 32).unwrap_or_default(),
        };
        let value: String =
            value.iter().take_while(|byte| **byte != 0).map(|byte| char::from(*byte)).collect();
        // DLM_SBF_VALNOTVALID
        let invalid = if bytes[48] & 2 != 0 { " invalid" } else { "" };
        println!("{name} done {status} {value}{invalid}");
        if status < -0x1_0000 {
            known.remove(&tag);
        }
    }
    Ok(())
}
