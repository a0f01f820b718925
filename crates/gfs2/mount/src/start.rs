//! The entry point of `mount.gfs2`. The helper exits once the file system is mounted, and leaves its daemon
//! running.

use std::ffi::OsString;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use rustix::fs::{major, minor};
use rustix::io::Errno;
use supervisor::mount::{
    FAILED, SYSTEM_ERROR, USAGE_ERROR, daemon_command, exit_code, launch, report_memory_protection,
    start_failure,
};
use supervisor::supervise;

use crate::busy_device::{self, MountedError};
use crate::options::MountRequest;
use crate::remount::remount;
use crate::{namespace, second_mount, worker};

/// The kernel lets dirty pages use about one fifth of the memory.
const DIRTY_MEMORY_DIVISOR: u64 = 5;

/// The dirty page allowance to request for a mount if the default of one percent would be smaller.
const DIRTY_BYTES_MIN: u64 = 16 << 20;

/// The environment variable with the NBD socket of the DRBD daemon, if the device is a DRBD device. It is
/// resolved once, so that all workers of a mount use the same path to the data.
pub const DRBD_SOCKET_VARIABLE: &str = "LOCKSTEP_GFS2_MIRROR";

/// The first command-line argument that makes `mount.gfs2` run as the supervisor process.
const SUPERVISOR: &str = "--holder";
const WORKER: &str = "--worker";

/// Runs `mount.gfs2` as the helper, the supervisor or the worker, depending on the first argument.
pub fn mount(args: Vec<OsString>) -> ExitCode {
    let words: Vec<String> = args.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    if words.first().is_some_and(|word| word == SUPERVISOR) {
        return run_supervisor(&args[1..]);
    }
    let is_worker = words.first().is_some_and(|word| word == WORKER);
    let request = MountRequest::parse(&words[if is_worker { 2 } else { 0 }..]);
    if let Some(mistake) = request.invalid_options.first()
        && !is_worker
    {
        eprintln!("mount.gfs2: {mistake}\nTry `mount.gfs2 --help`.");
        return ExitCode::from(USAGE_ERROR);
    }
    if is_worker {
        capabilities::restrict(capabilities::Daemon::Gfs2Mount);
        let _ = log(&request.device).start();
        return worker::run(&request, &words[1]);
    }
    match start(&request) {
        Ok(()) => ExitCode::SUCCESS,
        Err((status, why)) => {
            eprintln!("mount.gfs2: {}: {why}", request.device.display());
            ExitCode::from(status)
        }
    }
}

/// Starts the FUSE daemon for a GFS2 mount and waits until it has mounted the file system. An error holds the
/// exit status and message for `mount.gfs2`.
fn start(request: &MountRequest) -> Result<(), (u8, String)> {
    let failed = |why: String| (FAILED, why);
    let kind = std::fs::metadata(&request.device).map_err(|why| failed(why.to_string()))?.file_type();
    if !kind.is_block_device() {
        return Err(failed(
            "not a block device; for an image file, use `mount -t gfs2`, which sets up a loop device"
                .to_owned(),
        ));
    }
    let directory = request.directory.display();
    match std::fs::metadata(&request.directory) {
        Ok(found) if found.is_dir() => {}
        Ok(_) => return Err(failed(format!("{directory} is not a directory"))),
        Err(why) if Errno::from_io_error(&why) == Some(Errno::NOTCONN) => {
            return Err(failed(MountedError::Dead(directory.to_string()).to_string()));
        }
        Err(why) => return Err(failed(format!("{directory}: {why}"))),
    }
    if request.is_fake {
        return Ok(());
    }
    if request.remounts {
        return remount(request).map_err(|why| failed(why.to_string()));
    }
    let warn = |text: &str| eprintln!("mount.gfs2: {}: {text}", request.device.display());
    let report_wait = |what: &str| warn(&format!("waiting {what}"));
    let _lock = second_mount::lock_device(&request.device, report_wait);
    if second_mount::attach(request, warn).map_err(|why| failed(why.to_string()))? {
        return Ok(());
    }
    busy_device::ensure_unmounted(&request.device).map_err(|why| failed(why.to_string()))?;
    let words = request.daemon_arguments().map_err(start_failure)?;
    let mut command = daemon_command(&request.directory).map_err(start_failure)?;
    command.args(["mount.gfs2", SUPERVISOR, &std::process::id().to_string()]).args(words).current_dir("/");
    match nbd::socket_of(&request.device, &control::run_directory().join("drbd")) {
        Some(socket) => command.env(DRBD_SOCKET_VARIABLE, socket),
        None => command.env_remove(DRBD_SOCKET_VARIABLE),
    };
    launch(command, report_wait)?;
    tune_bdi(&request.device);
    Ok(())
}

/// The kernel's read-ahead window for sequential reads.
const READ_AHEAD_KIB: u64 = 4096;

/// Raises the mount's read-ahead and dirty page limits, which the kernel keeps low for untrusted FUSE mounts.
/// Does nothing if /sys is not writable.
fn tune_bdi(device: &Path) {
    let Ok(number) = device.metadata().map(|found| found.rdev()) else { return };
    let cache = PathBuf::from(format!("/sys/class/bdi/{}:{}-fuseblk", major(number), minor(number)));
    // Without `min_ratio`, an idle mount gets no dirty pages while other devices are busy, which stalls its
    // writers.
    for (name, value) in [("read_ahead_kb", READ_AHEAD_KIB), ("max_ratio", dirty_percent()), ("min_ratio", 1)]
    {
        let _ = std::fs::write(cache.join(name), value.to_string());
    }
}

/// This mount's share of the kernel's dirty page limit. The default for FUSE is one percent.
fn dirty_percent() -> u64 {
    let memory = rustix::system::sysinfo();
    let all_bytes = (memory.totalram * u64::from(memory.mem_unit) / DIRTY_MEMORY_DIVISOR).max(1);
    (DIRTY_BYTES_MIN * 100 / all_bytes).clamp(1, 50)
}

/// The log configuration for the two daemon processes of a GFS2 mount of `device`: the worker that serves it
/// and the supervisor that restarts the worker. The mount proceeds even if the log cannot be opened.
fn log(device: &Path) -> logging::Log {
    logging::Log::new("mount.gfs2").instance(device.display()).or_kernel()
}

/// Runs the supervisor, which holds the FUSE connection and restarts the worker.
fn run_supervisor(args: &[OsString]) -> ExitCode {
    // This needs a capability that the daemon does not keep. Workers inherit it.
    let protected = capabilities::protect_from_memory_pressure();
    capabilities::restrict(capabilities::Daemon::Gfs2Mount);
    let Ok(program) = std::env::current_exe() else { return ExitCode::from(SYSTEM_ERROR) };
    // The first argument is the helper's process ID, and the second is the device.
    let device = args.get(1).map(PathBuf::from).unwrap_or_default();
    let mirror = std::env::var_os(DRBD_SOCKET_VARIABLE).map(PathBuf::from).unwrap_or_default();
    let log = log(&device);
    let log_file = log.path().unwrap_or(Path::new("/"));
    if let Err(why) =
        namespace::enter_private(&[&program, &device, &gfs2_fs::admin::socket_directory(), &mirror, log_file])
    {
        println!("cannot create a private mount namespace: {why}");
        return ExitCode::from(SYSTEM_ERROR);
    }
    let _ = log.start();
    report_memory_protection(protected);
    let words: Vec<OsString> =
        ["mount.gfs2", WORKER].map(OsString::from).into_iter().chain(args.iter().cloned()).collect();
    // Such a thread waits for a request that only the next worker can answer.
    let stuck = supervisor::StuckPolicy::WaitExceptFor(gfs2_fs::PAGES_THREAD);
    exit_code(supervise(&program, &words, stuck))
}
