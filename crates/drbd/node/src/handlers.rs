//! Runs DRBD handlers off the resource's thread, as `drbdadm NAME minor-N` with the environment that the
//! kernel would set.
//!
//! Upstream: `drbd_khelper` and `conn_khelper` (drbd_nl.c), `call_usermodehelper`. Device handlers run one at
//! a time, as in the kernel's receiver thread. Connection handlers have their own queue and do not wait for
//! device handlers.

use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, Read};
use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};

use control::run_directory;
use drbd_engine::handlers::{HandlerCall, Subject};

use crate::module_parameters::site_helper;
use crate::resource_thread::{self, ThreadHandle};

/// Path of the running executable. It stays valid after an upgrade has replaced the file.
const OWN_PROGRAM: &str = "/proc/self/exe";

/// The environment that the kernel passes to its user-mode helper, apart from `PATH`.
const ENVIRONMENT: [(&str, &str); 2] = [("HOME", "/"), ("TERM", "linux")];

const KERNEL_PATH: &str = "/sbin:/usr/sbin:/bin:/usr/bin";

/// The directory, below the runtime directory, that precedes [`KERNEL_PATH`]. That has only drbd-utils' programs, which
/// look for the kernel's module.
const TOOLS: &str = "drbd/sbin";

/// Lockstep's variables that handlers inherit: the runtime directory and the DRBD release to imitate.
const INHERITED_VARIABLES: [&str; 2] = ["LOCKSTEP_RUN", "LOCKSTEP_ERA"];

/// How much of a handler's output is logged.
const LOGGED_BYTES_MAX: u64 = 8 << 10;

/// Queues of the two threads that run a resource's handlers. Each thread starts on first use and exits with
/// the resource.
#[derive(Debug, Default)]
pub struct Handlers {
    devices: Option<Sender<HandlerCall>>,
    connection: Option<Sender<HandlerCall>>,
}

impl Handlers {
    /// Queues a program from drbd.conf's `handlers` section to run on a background thread. Its exit status is
    /// sent to the DRBD resource's thread through `handle`.
    pub fn run(&mut self, call: HandlerCall, handle: &ThreadHandle) {
        let queue = match call.subject {
            Subject::Minor(_) => &mut self.devices,
            Subject::Resource(_) => &mut self.connection,
        };
        if queue.is_none() {
            let (sender, calls) = channel();
            let thread_handle = handle.clone();
            match std::thread::Builder::new()
                .name("drbd-handlers".into())
                .spawn(move || serve(&calls, &thread_handle))
            {
                Ok(_) => *queue = Some(sender),
                Err(error) => {
                    tracing::error!(%error, "cannot start a thread for handlers; skipping the handler");
                    handle.send(resource_thread::ThreadCommand::HandlerExited { run: call.run, status: 0 });
                    return;
                }
            }
        }
        if let Some(sender) = queue {
            // The thread runs for as long as this sender exists.
            let _ = sender.send(call);
        }
    }
}

/// Links this program into the handlers' `PATH`, under the names of the DRBD tools.
pub fn link_tools(run: &Path) -> io::Result<()> {
    let directory = run.join(TOOLS);
    let program = std::env::current_exe()?;
    control::create_socket_directory(&directory)?;
    let staged = directory.join(".new");
    ["drbdadm", "drbdsetup", "drbdmeta"].into_iter().try_for_each(|name| {
        let _ = std::fs::remove_file(&staged);
        std::os::unix::fs::symlink(&program, &staged)?;
        std::fs::rename(&staged, directory.join(name))
    })
}

fn serve(calls: &Receiver<HandlerCall>, handle: &ThreadHandle) {
    while let Ok(call) = calls.recv() {
        let run = call.run;
        let status = run_handler(&call);
        if !handle.send(resource_thread::ThreadCommand::HandlerExited { run, status }) {
            return;
        }
    }
}

/// Runs a handler and returns its exit code. As in the kernel, a handler that cannot be started counts as
/// successful.
fn run_handler(call: &HandlerCall) -> u8 {
    match run_logging(call) {
        Ok(status) => status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(0),
        Err(error) => {
            tracing::warn!(handler = call.handler.name(), %error, "cannot run the handler; treating it as successful");
            0
        }
    }
}

/// The output is read on a thread of its own, because a process that the handler leaves behind keeps the pipe open.
fn run_logging(call: &HandlerCall) -> io::Result<ExitStatus> {
    let (output, input) = io::pipe()?;
    let handler = call.handler.name();
    let subject = call.subject.to_string();
    std::thread::Builder::new()
        .name("drbd-output".into())
        .spawn(move || log_output(handler, &subject, output))?;
    command(call).stdout(input.try_clone()?).stderr(input).status()
}

fn log_output(handler: &str, subject: &str, mut output: impl Read) {
    let lines = BufReader::new(output.by_ref().take(LOGGED_BYTES_MAX)).split(b'\n').map_while(Result::ok);
    lines.for_each(|line| tracing::info!(handler, subject, "handler says: {}", line.escape_ascii()));
    // The handler would otherwise get SIGPIPE.
    let _ = io::copy(&mut output, &mut io::sink());
}

fn command(call: &HandlerCall) -> Command {
    let mut command = Command::new(OWN_PROGRAM);
    command.arg0("lockstep").args(["drbd", "helper", call.handler.name(), &call.subject.to_string()]);
    let mut path = run_directory().join(TOOLS).into_os_string();
    path.extend([":", KERNEL_PATH].map(OsStr::new));
    command.env_clear().envs(ENVIRONMENT).env("PATH", path);
    command.envs(INHERITED_VARIABLES.iter().filter_map(|&name| Some((name, std::env::var_os(name)?))));
    if let Some(peer) = call.peer {
        let (family, address) = peer_variables(peer);
        command.env("DRBD_PEER_AF", family).env("DRBD_PEER_ADDRESS", address);
    }
    command.stdin(Stdio::null()).current_dir("/");
    command
}

/// Formats `DRBD_PEER_AF` and `DRBD_PEER_ADDRESS` like the kernel's `%pI4` and `%pI6`, which does not
/// compress zeroes.
fn peer_variables(peer: IpAddr) -> (&'static str, String) {
    match peer {
        IpAddr::V4(v4) => ("ipv4", v4.to_string()),
        IpAddr::V6(v6) => {
            let groups: Vec<String> = v6.segments().iter().map(|group| format!("{group:04x}")).collect();
            ("ipv6", groups.join(":"))
        }
    }
}

/// `lockstep drbd helper`: executes drbdadm or the `usermode_helper` with `words`, after dropping the daemon's protection from reclaim
/// and arranging to be killed when the daemon exits.
pub fn helper(words: &[String]) -> ExitCode {
    let death_signal = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
    if death_signal.is_err() {
        tracing::debug!("PR_SET_PDEATHSIG is not granted");
    }
    capabilities::leave_memory_protection();
    let helper = site_helper(&run_directory());
    let mut command = Command::new(helper.as_deref().unwrap_or(Path::new(OWN_PROGRAM)));
    match &helper {
        // The daemon logs this line after the engine's, which names drbdadm.
        Some(helper) => eprintln!("usermode_helper is {}", helper.display()),
        None => _ = command.arg0("drbdadm"),
    }
    let error = command.args(words).exec();
    eprintln!("lockstep drbd helper: {}: {error}", command.get_program().display());
    // The kernel also treats a failed `call_usermodehelper` as success.
    ExitCode::SUCCESS
}

#[cfg(test)]
mod tests {
    use drbd_engine::handlers::{Handler, HandlerRun};

    use super::*;

    #[test]
    fn environment_matches_the_kernel_helper() {
        for (peer, family, address) in [
            ("172.16.16.3", "ipv4", "172.16.16.3"),
            ("fd00::3", "ipv6", "fd00:0000:0000:0000:0000:0000:0000:0003"),
        ] {
            let call = HandlerCall {
                run: HandlerRun(1),
                handler: Handler::SplitBrain,
                subject: Subject::Minor(7),
                peer: peer.parse().ok(),
            };
            let command = command(&call);
            let words: Vec<_> = command.get_args().map(|word| word.to_string_lossy().into_owned()).collect();
            assert_eq!(words, ["drbd", "helper", "split-brain", "minor-7"]);
            let value = |name: &str| {
                let found = command.get_envs().find(|(key, _)| *key == name);
                found.and_then(|(_, value)| value).map(|value| value.to_string_lossy().into_owned())
            };
            assert_eq!(value("DRBD_PEER_AF").as_deref(), Some(family));
            assert_eq!(value("DRBD_PEER_ADDRESS").as_deref(), Some(address));
            assert_eq!(value("HOME").as_deref(), Some("/"));
        }
    }
}
