//! The program `mount.gfs2`: it ends when the file system is mounted, and its daemon goes on.

use std::ffi::OsString;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use front::holder::mount::{
    FAILED, SYSTEM_ERROR, USAGE_ERROR, daemon_command, exit_code, launch, not_started,
};
use front::holder::supervise;
use rustix::fs::{major, minor};
use rustix::io::Errno;

use crate::options::Request;
use crate::remount::remount;
use crate::room::collected;
use crate::{namespace, worker};

/// What a worker that can have no successor keeps with its holder.
pub const ALONE: &str = "alone";

/// In the daemon's environment: where it reaches the mirror's daemon if the device is a mirror. It is looked for once: a successor
/// must not read from somewhere else than its predecessor has written to.
pub const MIRROR: &str = "LOCKSTEP_GFS2_MIRROR";

/// The first words of the daemon's processes.
const HOLDER: &str = "--holder";
const WORKER: &str = "--worker";

/// The personality `mount.gfs2`.
pub fn mount(args: Vec<OsString>) -> ExitCode {
    let words: Vec<String> = args.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    if words.first().is_some_and(|word| word == HOLDER) {
        return hold(&args[1..]);
    }
    let is_worker = words.first().is_some_and(|word| word == WORKER);
    let request = Request::read(&words[if is_worker { 2 } else { 0 }..]);
    if let Some(mistake) = request.mistakes.first().filter(|_| !is_worker) {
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

/// Starts the daemon and waits until it has mounted the file system.
fn start(request: &Request) -> Result<(), (u8, String)> {
    let failed = |why: String| (FAILED, why);
    let kind = std::fs::metadata(&request.device).map_err(|why| failed(why.to_string()))?.file_type();
    if !kind.is_block_device() {
        return Err(failed("not a block device; `mount -t gfs2` makes one of a file".to_owned()));
    }
    let place = request.directory.display();
    match std::fs::metadata(&request.directory) {
        Ok(found) if found.is_dir() => {}
        Ok(_) => return Err(failed(format!("{place} is no directory"))),
        Err(why) if Errno::from_io_error(&why) == Some(Errno::NOTCONN) => {
            return Err(failed(format!("what is mounted on {place} has lost its daemon: unmount it first")));
        }
        Err(why) => return Err(failed(format!("{place}: {why}"))),
    }
    if request.is_dry {
        return Ok(());
    }
    if request.remounts {
        return remount(request).map_err(failed);
    }
    let words = request.words_from_anywhere().map_err(not_started)?;
    let mut command = daemon_command(&request.directory).map_err(not_started)?;
    command.args(["mount.gfs2", HOLDER, &std::process::id().to_string()]).args(words).current_dir("/");
    match front::nbd::socket_of(&request.device) {
        Some(socket) => command.env(MIRROR, socket),
        None => command.env_remove(MIRROR),
    };
    launch(command, |what| eprintln!("mount.gfs2: {}: waiting {what}", request.device.display()))?;
    widen_cache(&request.device);
    Ok(())
}

/// How far ahead the kernel reads a file that is read from one end to the other.
const READ_AHEAD_KIB: u64 = 2048;

/// The kernel gives a file system in user space little of its cache, as anybody may have mounted it. This one is root's. Where /sys
/// cannot be written it stays as it is.
fn widen_cache(device: &Path) {
    let Ok(number) = device.metadata().map(|found| found.rdev()) else { return };
    let cache = PathBuf::from(format!("/sys/class/bdi/{}:{}-fuseblk", major(number), minor(number)));
    // Without a share of its own, a disk that was idle has none while others write much, and its writers are kept waiting.
    for (name, value) in [("read_ahead_kb", READ_AHEAD_KIB), ("max_ratio", collected().0), ("min_ratio", 1)] {
        let _ = std::fs::write(cache.join(name), value.to_string());
    }
}

/// The log of holder and worker. A file system is mounted even if it cannot be opened.
fn log(device: &Path) -> logging::Log {
    logging::Log::new("mount.gfs2").instance(device.display()).or_kernel()
}

/// The daemon's first process: keeps the kernel's end, and a worker running.
fn hold(args: &[OsString]) -> ExitCode {
    capabilities::restrict(capabilities::Daemon::Gfs2Mount);
    let Ok(program) = std::env::current_exe() else { return ExitCode::from(SYSTEM_ERROR) };
    // After the process that waits for us comes the device.
    let device = args.get(1).map(PathBuf::from).unwrap_or_default();
    let mirror = std::env::var_os(MIRROR).map(PathBuf::from).unwrap_or_default();
    let log = log(&device);
    let log_file = log.path().unwrap_or(Path::new("/"));
    if let Err(why) = namespace::leave(&[&program, &device, &gfs2_fs::admin::directory(), &mirror, log_file])
    {
        println!("a mount namespace of its own: {why}");
        return ExitCode::from(SYSTEM_ERROR);
    }
    let _ = log.start();
    let words: Vec<OsString> =
        ["mount.gfs2", WORKER].map(OsString::from).into_iter().chain(args.iter().cloned()).collect();
    // Its mount ends with it, and so may whatever it waits for.
    let stuck = |kept: &[&str]| {
        if kept.contains(&ALONE)
            && let Ok(found) = rustix::fs::stat(&device)
        {
            let _ = fuse::abort((major(found.st_rdev), minor(found.st_rdev)));
        }
        front::holder::Stuck::Wait
    };
    exit_code(supervise(&program, &words, &stuck))
}
