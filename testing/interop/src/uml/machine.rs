//! The host's side of a User Mode Linux or QEMU machine.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use fixtures::subprocess::{self, Finished};
use parking_lot::{Condvar, Mutex};

use super::{GUEST_VARIABLE, Segment};
use crate::qemu;

/// The directory of the kernel's modules, with one subdirectory per release.
const MODULES: &str = "/usr/lib/uml/modules";

/// The memory size of a User Mode Linux node.
const MEMORY: &str = "384M";

/// The time limit for booting a User Mode Linux node. Booting takes about 5 seconds on two idle cores, and
/// more than a minute on busy ones.
const BOOT_TIME_MAX: Duration = Duration::from_secs(240);

/// What runs a machine's kernel. Scripts see the same disk and network names in both.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Emulator {
    UserModeLinux,
    /// Needs [`qemu::install`].
    Qemu,
    /// QEMU with a clock that advances by a nanosecond for each instruction, so that processor time counts them.
    CountingQemu,
}

/// The replies received so far on the serial line of a User Mode Linux node.
#[derive(Default)]
struct Replies {
    /// The exit status of each finished script, by script id. The empty id stands for the node's message that
    /// it has booted.
    statuses: HashMap<String, i32>,
    /// Whether the serial line to the User Mode Linux guest has closed, which means that the guest is off.
    off: bool,
}

#[derive(Default)]
struct ReplyQueue {
    replies: Mutex<Replies>,
    changed: Condvar,
}

impl ReplyQueue {
    fn change(&self, change: impl FnOnce(&mut Replies)) {
        change(&mut self.replies.lock());
        self.changed.notify_all();
    }

    fn status(&self, script: &str, status: i32) {
        self.change(|replies| {
            replies.statuses.insert(script.to_owned(), status);
        });
    }
}

/// A running machine. Dropping it cuts its power and removes its tap device.
pub struct Machine {
    name: String,
    /// Whether the tap device still belongs to this machine. A successor has one with the same name.
    has_tap: AtomicBool,
    directory: PathBuf,
    uml: Child,
    line: ChildStdin,
    answers: Arc<ReplyQueue>,
    scripts: AtomicU32,
}

impl Machine {
    /// Boots a node on the test network. `shared_dir` holds its console log and the files through
    /// which it receives scripts, and `disk` becomes /dev/ubda.
    pub fn boot(
        emulator: Emulator,
        segment: &Segment,
        name: &str,
        address: &str,
        shared_dir: &Path,
        disk: &Path,
    ) -> anyhow::Result<Self> {
        for part in ["in", "out", "umid"] {
            fs::create_dir_all(shared_dir.join(part))?;
        }
        segment.plug(&tap(name))?;
        let console = File::create(shared_dir.join("console"))?;
        // A node's processes trace each other. In their own pid namespace they all die with the first.
        let mut uml = Command::new("unshare")
            .args(["--pid", "--fork", "--kill-child"])
            .args(command_line(emulator, name, address, shared_dir, disk)?)
            .env("TMPDIR", "/dev/shm")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(console)
            .spawn()
            .context("cannot run `unshare`")?;
        let line = uml.stdin.take().context("the serial line")?;
        let answers = Arc::new(ReplyQueue::default());
        if let Some(stdout) = uml.stdout.take() {
            let answers = Arc::clone(&answers);
            // The thread exits when the node does.
            std::thread::spawn(move || listen(stdout, &answers));
        }
        let node = Self {
            name: name.to_owned(),
            has_tap: AtomicBool::new(true),
            directory: shared_dir.to_owned(),
            uml,
            line,
            answers,
            scripts: AtomicU32::new(0),
        };
        node.await_answer("", BOOT_TIME_MAX).with_context(|| node.console_tail())?;
        Ok(node)
    }

    /// Runs a shell script, and waits at most `limit` for it to exit. Several scripts can run at once.
    pub fn finish(&self, script: &str, limit: Duration) -> anyhow::Result<Finished> {
        let id = (self.scripts.fetch_add(1, Ordering::Relaxed) + 1).to_string();
        fs::write(self.directory.join("in").join(&id), script)?;
        (&self.line).write_all(format!("{id}\n").as_bytes()).context("the node is off")?;
        let status = self
            .await_answer(&id, limit)
            .with_context(|| format!("{}: {script}\n{}", self.name, self.console_tail()))?;
        let out = |what: &str| fs::read(self.directory.join("out").join(format!("{id}.{what}")));
        let text = |what: &str| out(what).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Ok(Finished { status: Some(status), stdout: text("out")?, stderr: text("err")? })
    }

    /// The host directory that the machine sees as [`MAILBOX`](super::MAILBOX).
    pub fn shared_dir(&self) -> &Path {
        &self.directory
    }

    /// The name of the machine's port on the bridge.
    pub fn port(&self) -> String {
        tap(&self.name)
    }

    /// Cuts the power, and returns once the machine can no longer write to its disk.
    pub fn cut_power(&self) -> anyhow::Result<()> {
        subprocess::kill_namespace(&self.uml)?;
        self.unplug();
        Ok(())
    }

    fn unplug(&self) {
        if self.has_tap.swap(false, Ordering::Relaxed) {
            Segment::unplug(&self.port());
        }
    }

    fn await_answer(&self, id: &str, limit: Duration) -> anyhow::Result<i32> {
        let started = Instant::now();
        let mut replies = self.answers.replies.lock();
        loop {
            if let Some(status) = replies.statuses.remove(id) {
                return Ok(status);
            }
            let Some(left) = limit.checked_sub(started.elapsed()) else {
                bail!("no answer within {} s", limit.as_secs());
            };
            if replies.off {
                bail!("the node has powered off");
            }
            self.answers.changed.wait_for(&mut replies, left);
        }
    }

    fn console_tail(&self) -> String {
        let console = fs::read(self.directory.join("console")).unwrap_or_default();
        let console = String::from_utf8_lossy(&console);
        let lines: Vec<&str> = console.lines().collect();
        format!("{}'s console ends with:\n{}", self.name, lines[lines.len().saturating_sub(12)..].join("\n"))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.uml.kill();
        let _ = self.uml.wait();
        self.unplug();
    }
}

/// The name of the port on the bridge that belongs to the machine `name`.
pub fn tap(name: &str) -> String {
    format!("t-{name}")
}

fn command_line(
    emulator: Emulator,
    name: &str,
    address: &str,
    directory: &Path,
    disk: &Path,
) -> anyhow::Result<Vec<String>> {
    let octets: Vec<u8> =
        address.split('.').map(str::parse).collect::<Result<_, _>>().context("an IPv4 address")?;
    let hex: Vec<String> = octets.iter().skip(1).map(|octet| format!("{octet:02x}")).collect();
    let exe = std::env::current_exe()?;
    let mac = format!("52:54:00:{}", hex.join(":"));
    let mut parameters = vec![
        "quiet".to_owned(),
        "panic=-1".to_owned(),
        format!("{GUEST_VARIABLE}={name}"),
        format!("lockstep_address={address}"),
    ];
    if emulator != Emulator::UserModeLinux {
        parameters.push(format!("lockstep_init={}", exe.display()));
        let mut words = qemu::command_line(&parameters, &tap(name), &mac, directory, disk)?;
        if emulator == Emulator::CountingQemu {
            words.extend(["-icount", "shift=0"].map(str::to_owned));
        }
        return Ok(words);
    }
    let kernel = uml_kernel::command_line(directory)?;
    let directory = directory.display();
    let own = vec![
        format!("mem={MEMORY}"),
        format!("umid={name}"),
        format!("uml_dir={directory}/umid"),
        "rootfstype=hostfs".to_owned(),
        "rootflags=/".to_owned(),
        "ro".to_owned(),
        format!("init={}", exe.display()),
        // The suffix `c` skips the file lock, because another node may share the disk.
        format!("ubdac={}", disk.display()),
        // Without GRO, large segments from the host are lost and a resync is very slow.
        format!("vec0:transport=tap,ifname={},depth=128,gro=1,mac={mac}", tap(name)),
        "con=null".to_owned(),
        "con0=null,fd:2".to_owned(),
        "ssl=null".to_owned(),
        "ssl0=fd:0,fd:1".to_owned(),
        format!("lockstep_mailbox={directory}"),
        format!("lockstep_modules={MODULES}"),
    ];
    Ok([kernel, own, parameters].concat())
}

/// Reads a User Mode Linux guest's serial line until it closes, and records in `answers` that the guest has
/// booted and the exit status of each script that it has run.
fn listen(line: ChildStdout, answers: &ReplyQueue) {
    for answer in BufReader::new(line).lines().map_while(Result::ok) {
        let answer = answer.trim();
        if answer == "ready" {
            answers.status("", 0);
        } else if let Some((id, Ok(status))) = answer.split_once(' ').map(|(id, status)| (id, status.parse()))
        {
            answers.status(id, status);
        }
    }
    answers.change(|replies| replies.off = true);
}
