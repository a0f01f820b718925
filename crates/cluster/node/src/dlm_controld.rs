//! `dlm_controld`: the lock manager as a service of its own, beside Corosync and Pacemaker.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, PipeWriter, Read, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::dlm::admin::{Reply, Request};
use cluster_conf::{DLM_CONF, DlmArguments, DlmSettings};
use conf::FileSystem;
use control::{Server, readiness};
use tracing::level_filters::LevelFilter;

use crate::dlm::{ClusterInfo, DlmService, Protocol};
use crate::host::System;
use crate::process::{DaemonError, bind};
use crate::shutdown::Shutdown;
use crate::{real_time, roles};

/// How often the main thread looks for a signal, and for the end of the lock manager.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What the daemon writes to the process that started it, in place of an error message.
const READY: &str = "\0";

/// Runs `dlm_controld` with the arguments that follow the command name.
pub fn dlm_controld(args: Vec<OsString>) -> ExitCode {
    let arguments = match DlmArguments::parse(args) {
        Ok(arguments) => arguments,
        Err(error) => {
            // The reader may have closed the pipe.
            let _ = error.print();
            return ExitCode::from(u8::from(error.use_stderr()));
        }
    };
    let mut starter: Option<PipeWriter> = None;
    let settings = DlmSettings::read(&FileSystem, Path::new(DLM_CONF), &arguments.overrides());
    let result = settings.map_err(DaemonError::from).and_then(|settings| {
        if !settings.foreground {
            starter = Some(daemonize()?);
        }
        run(settings, &mut starter)
    });
    let Err(why) = result else { return ExitCode::SUCCESS };
    let message = format!("dlm_controld: {}\n", why.to_string().trim_end());
    match starter {
        Some(mut starter) => drop(starter.write_all(message.as_bytes())),
        None => eprint!("{message}"),
    }
    ExitCode::FAILURE
}

/// Continues in a child process with a session of its own. The parent exits as soon as the returned pipe is
/// closed: with 0 after [`READY`], and otherwise with the error message that it has read.
#[expect(unsafe_code, reason = "fork(2) is sound only while the process has one thread")]
fn daemonize() -> io::Result<PipeWriter> {
    let (mut reader, writer) = io::pipe()?;
    // SAFETY: the process has no other thread yet.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => {
            rustix::process::setsid()?;
            std::env::set_current_dir("/")?;
            let null = File::options().read(true).write(true).open("/dev/null")?;
            rustix::stdio::dup2_stdin(&null)?;
            rustix::stdio::dup2_stdout(&null)?;
            rustix::stdio::dup2_stderr(&null)?;
            Ok(writer)
        }
        _ => {
            drop(writer);
            let mut message = String::new();
            reader.read_to_string(&mut message)?;
            match message.as_str() {
                READY => std::process::exit(0),
                "" => eprintln!("dlm_controld: the daemon has exited while it started; see its log"),
                _ => eprint!("{message}"),
            }
            std::process::exit(1)
        }
    }
}

fn start_log(settings: &DlmSettings, is_detached: bool) {
    let is_verbose = settings.daemon_debug || settings.debug_logfile || settings.plock_debug;
    let log = logging::Log::new("lockstep-dlm_controld");
    let log = if is_detached { log.or_default_file() } else { log };
    if let Err(error) = log.level(if is_verbose { LevelFilter::DEBUG } else { LevelFilter::INFO }).start() {
        eprintln!("dlm_controld: {error}");
    }
}

fn run(settings: DlmSettings, starter: &mut Option<PipeWriter>) -> Result<(), DaemonError> {
    // `ocf:pacemaker:controld` finds the daemon by this name.
    rustix::thread::set_name(c"dlm_controld").map_err(io::Error::from)?;
    capabilities::restrict(capabilities::Daemon::DlmControld);
    start_log(&settings, starter.is_some());
    real_time::lock_memory();
    real_time::protect_from_memory_pressure();
    let is_signalled = Shutdown::on_signal()?;
    let server = bind(&cluster_conf::dlm_admin_socket())?;
    let result = serve(&server, settings, &is_signalled, starter);
    let _ = std::fs::remove_file(cluster_conf::dlm_admin_socket());
    result
}

fn serve(
    server: &Server,
    settings: DlmSettings,
    is_signalled: &Shutdown,
    starter: &mut Option<PipeWriter>,
) -> Result<(), DaemonError> {
    let me = ClusterInfo::read(&settings)?.options.me;
    let dlm =
        DlmService::new(Arc::new(System::default()), me, Protocol::Controld(settings), [].into(), || {
            (u64::MAX, 0)
        });
    if let Reply::Refused(why) = dlm.handle_request(Request::Start) {
        return Err(DaemonError::LockManager(why));
    }
    let reporter = Arc::clone(&dlm);
    let _registration =
        observe::serve(observe::Program::Cluster, "", move || reporter.report(|address| address.to_string()));
    readiness::notify("READY=1");
    if let Some(mut starter) = starter.take() {
        let _ = starter.write_all(READY.as_bytes());
    }
    std::thread::scope(|scope| {
        let serving =
            scope.spawn(|| server.serve_with_roles(roles::locks, |_, request| dlm.handle_request(request)));
        while dlm.is_running() {
            std::thread::sleep(POLL_INTERVAL);
            if is_signalled.clear()
                && let Reply::Refused(why) = dlm.handle_request(Request::Stop)
            {
                tracing::warn!(why, "ignored a signal to exit; unmount GFS2 first");
            }
        }
        server.stopper().stop();
        serving.join().expect("request handlers do not panic")
    })?;
    if dlm.was_abandoned() {
        Err(DaemonError::LockManager("the connection to Corosync was lost".to_owned()))
    } else {
        Ok(())
    }
}
