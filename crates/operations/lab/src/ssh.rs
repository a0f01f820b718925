//! `nova ssh`: runs a command or a login shell in a server's namespaces.

use std::ffi::CString;
use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions, waitpid};
use rustix::thread::{ThreadNameSpaceType, move_into_thread_name_spaces};

use crate::catalog::IMAGES;
use crate::cgroup;
use crate::clock;
use crate::error::{Context, Error, Result};
use crate::incarnation::{Incarnation, Status};
use crate::init;
use crate::layout::Lab;
use crate::state::{Init, Server};
use crate::systemd;
use crate::terminal;

/// The exit status with which ssh reports a failure of the connection rather than of the command.
const CONNECTION_LOST: u8 = 255;

/// How long to wait for a rebooting server to accept commands.
const REBOOT_TIMEOUT: Duration = Duration::from_secs(30);

/// A command to run inside a lab server, with everything that the child process needs prepared before the fork.
struct Command {
    /// Program and arguments, for execve.
    argv: Vec<CString>,
    /// The command's environment variables, each as `NAME=value`.
    environment: Vec<CString>,
    /// The open `cgroup.procs` files of the server's cgroups.
    cgroups: Vec<File>,
}

impl Command {
    fn new(lab: &Lab, server: &Server, words: &[String]) -> Result<Self> {
        let shell: Vec<String> = if words.is_empty() {
            let login = if PathBuf::from("/bin/bash").exists() { "/bin/bash" } else { "/bin/sh" };
            vec![login.into(), "-l".into()]
        } else {
            vec!["/bin/sh".into(), "-c".into(), words.join(" ")]
        };
        let mut environment = vec![
            "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin".to_owned(),
            "HOME=/root".to_owned(),
            "USER=root".to_owned(),
            "LOGNAME=root".to_owned(),
            "SHELL=/bin/bash".to_owned(),
        ];
        environment.extend(std::env::var("TERM").map(|term| format!("TERM={term}")));
        environment.extend(std::env::var("LANG").map(|lang| format!("LANG={lang}")));
        let era = IMAGES.iter().find(|image| image.id == server.image).and_then(|image| image.era);
        environment.extend(era.map(|era| format!("LOCKSTEP_ERA={era}")));
        environment.extend(clock::environment(lab, server));
        let strings = |texts: Vec<String>| -> Result<Vec<CString>> {
            let nul = |_| Error::refused("ssh: an argument contains a NUL byte");
            texts.into_iter().map(|text| CString::new(text).map_err(nul)).collect()
        };
        let open = |path: &PathBuf| {
            OpenOptions::new().write(true).open(path).context(|| format!("open {}", path.display()))
        };
        let cgroups = cgroup::session_procs_files(lab, server.id).iter().map(open).collect::<Result<_>>()?;
        Ok(Self { argv: strings(shell)?, environment: strings(environment)?, cgroups })
    }

    /// Enters the cgroups and namespaces of a lab server and execs the command; returns only on failure. Runs in
    /// the forked child, which is already in the server's PID namespace.
    fn exec(self, namespaces: &OwnedFd) -> io::Error {
        let enter = || -> io::Result<()> {
            for mut cgroup in self.cgroups {
                cgroup.write_all(b"0")?;
            }
            let rest = ThreadNameSpaceType::MOUNT
                | ThreadNameSpaceType::NETWORK
                | ThreadNameSpaceType::CONTROL_GROUP
                | ThreadNameSpaceType::INTER_PROCESS_COMMUNICATION
                | ThreadNameSpaceType::HOST_NAME_AND_NIS_DOMAIN_NAME;
            move_into_thread_name_spaces(namespaces.as_fd(), rest)?;
            std::env::set_current_dir("/root").or_else(|_| std::env::set_current_dir("/"))?;
            // Rust's runtime ignores SIGPIPE; a command that inherited that would print errors when its
            // reader exits.
            // SAFETY: restores the default action; no handler is installed.
            unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
            // Hang up the command if `nova ssh` dies, as a closed connection would.
            rustix::process::set_parent_process_death_signal(Some(Signal::HUP))?;
            Ok(())
        };
        if let Err(error) = enter() {
            return error;
        }
        let pointers = |texts: &[CString]| -> Vec<*const libc::c_char> {
            texts.iter().map(|text| text.as_ptr()).chain([std::ptr::null()]).collect()
        };
        let argv = pointers(&self.argv);
        let environment = pointers(&self.environment);
        // SAFETY: both vectors end with a null pointer and point to strings that live until the call succeeds.
        unsafe { libc::execve(argv[0], argv.as_ptr(), environment.as_ptr()) };
        io::Error::last_os_error()
    }
}

/// Whether the server accepts commands. It does not while it shuts down, although its init still runs.
fn accepts_commands(server: &Server, incarnation: &Incarnation) -> bool {
    match server.init {
        Init::Systemd => systemd::accepts_commands(incarnation),
        Init::Tiny => !incarnation.host_path(init::NOLOGIN).exists() && incarnation.host_path("run").exists(),
    }
}

/// Waits until a lab server accepts commands, and returns the runtime record of its current boot. Fails at
/// once if the server is off.
fn wait_until_ready(lab: &Lab, server: &Server, deadline: Instant) -> Result<Incarnation> {
    loop {
        let incarnation = Incarnation::load(lab, server.id)?;
        let status = Incarnation::status(incarnation.as_ref());
        match (status, incarnation) {
            (Status::Active, Some(incarnation)) if accepts_commands(server, &incarnation) => {
                return Ok(incarnation);
            }
            (Status::Shutoff, _) => {
                return Err(Error::refused(format!(
                    "ssh: server {} is off; `nova start {}` boots it",
                    server.name, server.name
                )));
            }
            _ if Instant::now() > deadline => {
                return Err(Error::refused(format!(
                    "ssh: timed out waiting for server {} to boot",
                    server.name
                )));
            }
            _ => std::thread::sleep(Duration::from_millis(10)),
        }
    }
}

/// Makes future children of this process start in the lab server's PID namespace. Returns the server's
/// runtime record and a pidfd of its init, for entering the other namespaces.
fn enter_pid_namespace(lab: &Lab, server: &Server) -> Result<(Incarnation, OwnedFd)> {
    let deadline = Instant::now() + REBOOT_TIMEOUT;
    loop {
        let incarnation = wait_until_ready(lab, server, deadline)?;
        let Some(namespaces) = incarnation.init.pidfd() else { continue };
        match move_into_thread_name_spaces(namespaces.as_fd(), ThreadNameSpaceType::PROCESS_ID) {
            // Init has just exited. The next iteration finds out whether the server is off or rebooting.
            Err(rustix::io::Errno::SRCH) => {}
            entered => {
                entered.context(|| format!("enter server {}", server.name))?;
                // A paused systemd cannot answer.
                let can_query = server.init == Init::Systemd && !incarnation.paused;
                if !can_query || Instant::now() > deadline || !is_stopping(server, &incarnation)? {
                    return Ok((incarnation, namespaces));
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        }
    }
}

/// Asks the server's systemd whether a shutdown is queued. systemd answers only processes in its PID
/// namespace, so a forked child asks.
fn is_stopping(server: &Server, incarnation: &Incarnation) -> Result<bool> {
    // SAFETY: this process has one thread, so the child may do all that its parent may.
    let pid = unsafe { libc::fork() };
    if pid == 0 {
        // No answer means that systemd is starting or stopping, which `accepts_commands` detects.
        let stopping = systemd::manager::is_stopping(incarnation).unwrap_or(false);
        // SAFETY: ends the process; no destructor of the parent's state may run in the child.
        unsafe { libc::_exit(i32::from(stopping)) }
    }
    let child = Pid::from_raw(pid).filter(|_| pid > 0).ok_or_else(|| Error::System {
        operation: format!("fork to query systemd in server {}", server.name),
        source: io::Error::last_os_error(),
    })?;
    Ok(wait_for(child)?.exit_status() == Some(1))
}

/// Runs `words`, joined with spaces as ssh does, with /bin/sh in the server, or a login shell if `words` is
/// empty. Returns the exit status, or 255 if the command was killed or the server went down.
pub fn run(lab: &Lab, server: &Server, words: &[String]) -> Result<u8> {
    let interactive = words.is_empty() && io::stdin().is_terminal() && io::stdout().is_terminal();
    let (incarnation, namespaces) = enter_pid_namespace(lab, server)?;
    // Prepare the command only now, because each incarnation has its own cgroups.
    let command = Command::new(lab, server, words)?;
    let status = if interactive {
        run_with_terminal(command, &namespaces)?
    } else {
        run_without_terminal(command, &namespaces)?
    };
    if let Some(code) = status.exit_status() {
        return Ok(code as u8);
    }
    if !incarnation.init.is_alive() {
        eprintln!("Connection to {} closed: the server went down.", server.name);
    }
    Ok(CONNECTION_LOST)
}

/// Forks and runs `child` in the child process. `child` returns only if it fails to exec.
fn fork(child: impl FnOnce() -> io::Error) -> Result<Pid> {
    // SAFETY: this process has one thread, so the child may do all that its parent may.
    let pid = unsafe { libc::fork() };
    if pid == 0 {
        eprintln!("nova ssh: {}", child());
        // SAFETY: ends the process; no destructor of the parent's state may run in the child.
        unsafe { libc::_exit(i32::from(CONNECTION_LOST)) }
    }
    Pid::from_raw(pid)
        .filter(|_| pid > 0)
        .ok_or_else(|| Error::System { operation: "fork".into(), source: io::Error::last_os_error() })
}

fn wait_for(child: Pid) -> Result<rustix::process::WaitStatus> {
    loop {
        match waitpid(Some(child), WaitOptions::empty()) {
            Err(rustix::io::Errno::INTR) | Ok(None) => {}
            Ok(Some((_, status))) => return Ok(status),
            Err(error) => return Err(error).context(|| "wait for the command".into()),
        }
    }
}

fn run_without_terminal(command: Command, namespaces: &OwnedFd) -> Result<rustix::process::WaitStatus> {
    let child = fork(|| command.exec(namespaces))?;
    // The terminal sends these signals to the command too; wait for its exit status instead of dying.
    // SAFETY: ignoring signals touches no memory.
    unsafe {
        libc::signal(libc::SIGINT, libc::SIG_IGN);
        libc::signal(libc::SIGQUIT, libc::SIG_IGN);
    }
    wait_for(child)
}

/// Runs the command on a pseudo-terminal in the server and relays between it and the caller's terminal.
fn run_with_terminal(command: Command, namespaces: &OwnedFd) -> Result<rustix::process::WaitStatus> {
    let (ours, theirs) = UnixStream::pair().context(|| "make a socket pair".into())?;
    let child = fork(|| match terminal::open_and_send(namespaces, &theirs) {
        Ok(()) => command.exec(namespaces),
        Err(error) => error,
    })?;
    drop(theirs);
    let relayed = terminal::receive(&ours).and_then(|master| terminal::relay(master.as_fd()));
    let status = wait_for(child)?;
    relayed.context(|| "relay the terminal".into())?;
    Ok(status)
}
