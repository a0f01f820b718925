//! A server's supervisor process: boots the server, waits for its init to exit, and boots it again after a
//! reboot.

use std::ffi::CString;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, WaitOptions, waitpid};
use uuid::Uuid;

use crate::catalog;
use crate::cgroup;
use crate::error::{Context, Error, Result};
use crate::events::{self, EventKind};
use crate::fabric;
use crate::incarnation::{Disk, Incarnation};
use crate::init::Shutdown;
use crate::layout::{Lab, LabLock};
use crate::process::Process;
use crate::state::{Records, Server};
use crate::store;
use crate::{disk, link_emulation, power};

/// The descriptor on which init inherits its socket to the supervisor.
pub const INIT_SOCKET: RawFd = 3;

/// The timeout of each boot step, which normally takes a few milliseconds.
const BOOT_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a supervisor for a server that is off, and waits until the server is up. The caller must not hold
/// the lab's lock.
pub fn start(lab: &Lab, server: &Server) -> Result<()> {
    let directory = lab.server_dir(server.id);
    std::fs::create_dir_all(&directory).context(|| format!("create {}", directory.display()))?;
    let log = log_file(&directory.join("console.log"))?;
    let mut child = Command::new("/proc/self/exe")
        .arg0("lockstep")
        .args(["lab", "server", "--lab", lab.name(), "--id", &server.id.to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log)
        .spawn()
        .context(|| "start the supervisor".into())?;
    let mut line = String::new();
    if let Some(stdout) = child.stdout.take() {
        BufReader::new(stdout).read_line(&mut line).context(|| "read the supervisor's status".into())?;
    }
    match line.trim() {
        "up" => Ok(()),
        "" => Err(Error::refused(format!(
            "server {} did not boot; see {}/console.log",
            server.name,
            directory.display()
        ))),
        why => Err(Error::refused(format!("server {} did not boot: {why}", server.name))),
    }
}

/// Opens a daemon's log file for appending.
pub fn log_file(path: &std::path::Path) -> Result<File> {
    File::options().create(true).append(true).open(path).context(|| format!("open {}", path.display()))
}

/// Runs a lab server's supervisor, which boots the server and boots it again after each reboot. Prints `up`
/// or an error as one line on stdout after the first boot, and then closes stdout.
pub fn run(lab: &Lab, server_id: Uuid) -> Result<()> {
    // Detach from the caller's terminal.
    let _ = rustix::process::setsid();
    let mut first = true;
    loop {
        let booted = lab.lock().and_then(|lock| boot(lab, &lock, server_id));
        if first {
            announce(booted.as_ref().map(|_| ()));
            first = false;
        }
        let init = booted?;
        power::await_exit(lab, init);
        let status = loop {
            match waitpid(Pid::from_raw(init.pid), WaitOptions::empty()) {
                Err(rustix::io::Errno::INTR) => {}
                Ok(Some((_, status))) => break status,
                _ => return Ok(()),
            }
        };
        // Init was killed. The command that did so cleans up, in the order that a power cut requires.
        let Some(end) = Shutdown::from_status(status) else { return Ok(()) };
        let lock = lab.lock()?;
        let records = Records::load(lab)?;
        let reboots = end == Shutdown::Reboot;
        if let Some(server) = records.server_by_id(server_id) {
            power::clean_up(lab, server, &records)?;
            let how = if reboots { "reboot" } else { "poweroff" };
            events::append(lab, EventKind::Shutdown, &[&server.name, how])?;
        }
        if !reboots {
            Incarnation::remove(lab, server_id, &lock);
            return Ok(());
        }
    }
}

/// Reports the result of a lab server's first boot to the command that waits for it, and closes stdout.
fn announce(booted: std::result::Result<(), &Error>) {
    let line = match booted {
        Ok(()) => "up".to_owned(),
        Err(error) => error.to_string().replace('\n', "; "),
    };
    // The command may have been interrupted.
    let _ = writeln!(std::io::stdout(), "{line}");
    if let Ok(null) = File::options().write(true).open("/dev/null") {
        let _ = rustix::stdio::dup2_stdout(&null);
    }
}

/// Boots the server: namespaces, root, interfaces and disks. Cleans up on failure.
fn boot(lab: &Lab, lock: &LabLock, server_id: Uuid) -> Result<Process> {
    let records = Records::load(lab)?;
    let Some(server) = records.server_by_id(server_id) else {
        return Err(Error::refused(format!("server {server_id} was deleted during its boot")));
    };
    if Incarnation::load(lab, server_id)?.is_some_and(|incarnation| incarnation.init.is_alive()) {
        return Err(Error::refused(format!("server {} is already running", server.name)));
    }
    power::clean_up(lab, server, &records)?;
    fabric::ensure(
        lab,
        &records,
        records.networks.iter().filter(|n| server.nics.iter().any(|nic| nic.network == n.id)),
    )?;
    let (ours, theirs) = UnixStream::pair().context(|| "make a socket pair".into())?;
    ours.set_read_timeout(Some(BOOT_TIMEOUT)).context(|| "set a timeout".into())?;
    let pid = spawn_init(lab, server_id, &theirs)?;
    drop(theirs);
    let booted = Process::of(pid).context(|| "find the server's init".into()).and_then(|init| {
        complete_boot(lab, lock, &records, server, init, BufReader::new(ours)).map(|()| init)
    });
    if booted.is_err() {
        // Init has not been reaped, so its id cannot have been reused.
        let _ =
            Pid::from_raw(pid).map(|pid| rustix::process::kill_process(pid, rustix::process::Signal::KILL));
        let _ = waitpid(Pid::from_raw(pid), WaitOptions::empty());
        power::clean_up(lab, server, &records)?;
        return booted;
    }
    if records.faults.stopped.iter().any(|&(stopped, _)| stopped == server_id) {
        let mut records = records.clone();
        records.faults.stopped.retain(|&(stopped, _)| stopped != server_id);
        records.save(lab, lock)?;
    }
    booted
}

fn complete_boot(
    lab: &Lab,
    lock: &LabLock,
    records: &Records,
    server: &Server,
    init: Process,
    mut channel: BufReader<UnixStream>,
) -> Result<()> {
    cgroup::join(lab, server.id, init.pid);
    expect(&mut channel, "rooted")?;
    fabric::plug(lab, records, server, init.pid)?;
    let supervisor =
        Process::of(std::process::id() as i32).context(|| "read this process's /proc entry".into())?;
    let mut incarnation = Incarnation::new(supervisor, init);
    store::ensure_running(lab, lock)?;
    for (volume, device) in records.volumes_of(server.id) {
        let loop_index = disk::bind(lab, volume)?.0;
        incarnation.disks.push(Disk { volume: volume.id, device: device.to_owned(), loop_index });
    }
    incarnation.save(lab, server.id, lock)?;
    store::refresh(lab)?;
    link_emulation::apply(lab, records)?;
    channel.get_mut().write_all(b"go\n").context(|| "talk to the server's init".into())?;
    expect(&mut channel, "up")?;
    incarnation.limits = Some(cgroup::apply_limits(lab, server.id, catalog::flavor_of(server), init.pid));
    incarnation.up = true;
    incarnation.save(lab, server.id, lock)?;
    channel.get_mut().write_all(b"go\n").context(|| "talk to the server's init".into())?;
    events::append(lab, EventKind::Boot, &[&server.name])
}

/// Reads a line from the init process of a booting container of the test lab. Any line other than `word` is
/// returned as an error message.
fn expect(channel: &mut BufReader<UnixStream>, word: &str) -> Result<()> {
    let mut line = String::new();
    channel.read_line(&mut line).context(|| format!("wait for {word:?} from the server's init"))?;
    if line.trim() == word {
        return Ok(());
    }
    let message = if line.is_empty() { "the server's init exited; see its console.log" } else { line.trim() };
    Err(Error::refused(message))
}

/// Starts the server's process 1 in new namespaces, and returns its id on the host.
fn spawn_init(lab: &Lab, server: Uuid, socket: &UnixStream) -> Result<i32> {
    let words = ["lockstep", "lab", "server-init", "--lab", lab.name(), "--id", &server.to_string()];
    let words: Vec<CString> = words.iter().map(|word| CString::new(*word).unwrap_or_default()).collect();
    let mut argv: Vec<*const libc::c_char> = words.iter().map(|word| word.as_ptr()).collect();
    argv.push(std::ptr::null());
    let path = c"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    let envp = [path.as_ptr(), std::ptr::null()];
    let flags = libc::CLONE_NEWNS
        | libc::CLONE_NEWPID
        | libc::CLONE_NEWUTS
        | libc::CLONE_NEWIPC
        | libc::CLONE_NEWNET
        | libc::SIGCHLD;
    // SAFETY: without CLONE_VM and with no stack this is fork; this process has one thread, and the child calls
    // only dup2, execve and _exit on memory prepared above.
    unsafe {
        let pid = libc::syscall(libc::SYS_clone, libc::c_long::from(flags), 0, 0, 0, 0);
        if pid == 0 {
            if libc::dup2(socket.as_raw_fd(), INIT_SOCKET) == INIT_SOCKET {
                // dup2 onto the same descriptor leaves close-on-exec set, so always clear it.
                libc::fcntl(INIT_SOCKET, libc::F_SETFD, 0);
                // Our stdout is the pipe to the waiting command. Init writes only to the console log.
                libc::dup2(libc::STDERR_FILENO, libc::STDOUT_FILENO);
                libc::execve(c"/proc/self/exe".as_ptr(), argv.as_ptr(), envp.as_ptr());
            }
            libc::_exit(127);
        }
        i32::try_from(pid).ok().filter(|&pid| pid > 0).ok_or_else(|| Error::System {
            operation: "make the server's namespaces".into(),
            source: std::io::Error::last_os_error(),
        })
    }
}
