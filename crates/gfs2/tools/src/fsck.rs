//! `fsck.gfs2`, with the options and exit statuses of gfs2-utils.
//!
//! It lists all findings before it changes anything, and so asks one question where upstream asks one for each.

mod exclusion;
mod options;
mod printer;
mod undo_file;

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use block::{Device, FileDevice};
use gfs2_check::{Error, Guarded, Plan};
use gfs2_format::dinode::Timestamp;
use gfs2_format::{BlockKind, Superblock};
use rustix::io::Errno;
use zerocopy::IntoBytes;

use crate::{device_file, strerror};
use exclusion::{ensure_still_unused, ensure_unused};
use gfs2_reader::Reader;
pub use options::command_line;
use options::{Mode, Options};
use printer::Printer;
use undo_file::{UndoFile, restore};

/// The exit statuses of fsck(8).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Status {
    Clean = 0,
    Repaired = 1,
    Unrepaired = 4,
    Failed = 8,
    Usage = 16,
    Canceled = 32,
}

/// The exit status, and the text for standard error.
type Failure = (Status, String);

/// Runs `fsck.gfs2` with the arguments after the program name.
pub fn fsck_gfs2(args: Vec<OsString>) -> ExitCode {
    let words = Vec::from_iter(args.iter().map(|word| word.to_string_lossy().into_owned()));
    log(&format!("started: {}", words.join(" ")));
    let outcome = Options::parse(args).and_then(|options| {
        let Some(options) = options else { return Ok(Status::Clean) };
        run(&options)
            .map_err(|(status, text)| (status, format!("fsck.gfs2: {}: {text}", options.device.display())))
    });
    let status = outcome.unwrap_or_else(|(status, text)| {
        let _ = writeln!(io::stderr(), "{text}");
        status
    });
    log(&format!("exit: {}", status as u8));
    ExitCode::from(status as u8)
}

/// Tells the system log, if there is one, so that a later failure can be related to a repair.
fn log(text: &str) {
    const USER_INFO: u8 = 14;
    let message = format!("<{USER_INFO}>fsck.gfs2[{}]: {text}", std::process::id());
    let _ = UnixDatagram::unbound().and_then(|socket| {
        socket.set_nonblocking(true).and_then(|()| socket.send_to(message.as_bytes(), "/dev/log"))
    });
}

fn failure(error: Error) -> Failure {
    let status = match error {
        Error::LaterFormat(_) => Status::Usage,
        Error::Canceled => Status::Canceled,
        _ => Status::Failed,
    };
    let is_untouched = !matches!(error, Error::Write(_));
    (status, format!("{error}{}", if is_untouched { ". Nothing was changed" } else { "" }))
}

fn run(options: &Options) -> Result<Status, Failure> {
    let device = open(&options.device, options.mode != Mode::No)?;
    let printer = Printer::new(options.verbosity);
    if let Some(file) = &options.undo {
        ensure_unused(&device, options, &printer)?;
        return restore(file, &device, options.is_forced, &printer);
    }
    printer.cancel_on_signals().map_err(|why| (Status::Failed, strerror(&why)))?;
    ensure_not_reformatted(&device, &options.device)?;
    if options.mode == Mode::Preen && !options.is_forced {
        if gfs2_check::is_clean(&device, &printer.without_findings()).map_err(failure)? {
            printer.say(format_args!("{}: clean.", options.device.display()));
            return Ok(Status::Clean);
        }
        if !stored_superblock(&device).is_some_and(|stored| stored.lock_proto().ends_with("_nolock")) {
            let text = "it is not clean, and another node may have it mounted. Unmount it on all nodes, and run fsck.gfs2 without -a or -p";
            return Err((Status::Failed, text.to_owned()));
        }
    }
    ensure_unused(&device, options, &printer)?;
    let status = match options.mode {
        Mode::No => check(&device, &printer).map(|plan| decline(&plan, &printer)),
        _ => repair(&device, options, &printer),
    }?;
    printer.say("fsck.gfs2 complete");
    Ok(status)
}

fn check<'a>(device: &'a dyn Device, printer: &Printer) -> Result<Plan<'a>, Failure> {
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
    let plan = gfs2_check::check(device, printer, Timestamp { s: seconds.cast_signed(), ns: 0 });
    printer.end_progress();
    plan.map_err(failure)
}

/// The status for a plan that is not written.
fn decline(plan: &Plan<'_>, printer: &Printer) -> Status {
    if plan.findings() == 0 {
        return Status::Clean;
    }
    printer.warn(format_args!("Problems found: {}. Nothing was changed; -y repairs them.", plan.findings()));
    Status::Unrepaired
}

fn repair(device: &FileDevice, options: &Options, printer: &Printer) -> Result<Status, Failure> {
    let undo_file = options.undo_file.as_deref().map(UndoFile::create).transpose()?;
    let unwritable = |why: io::Error| failure(Error::Write(why));
    let guarded = Guarded::new(device).map_err(unwritable)?;
    let prepared = check(&guarded, printer).and_then(|plan| {
        let is_wanted = plan.findings() > 0
            && (options.mode != Mode::Ask || printer.confirm(plan.findings()).map_err(failure)?);
        if is_wanted {
            ensure_still_unused(device, options, &plan)?;
            undo_file.iter().try_for_each(|file| file.save(&plan))?;
            printer.check_canceled().map_err(failure)?;
            undo_file.into_iter().for_each(UndoFile::keep);
        }
        Ok((plan, is_wanted))
    });
    match prepared {
        Ok((plan, true)) => {
            printer.say("Writing changes to disk");
            plan.write().map(|()| Status::Repaired).map_err(failure)
        }
        unwritten => {
            guarded.release().map_err(unwritable)?;
            unwritten.map(|(plan, _)| decline(&plan, printer))
        }
    }
}

/// Fails on a device that this node has mounted or attached to a mirror, and keeps it from being so.
fn open(path: &Path, is_writable: bool) -> Result<FileDevice, Failure> {
    device_file::open_exclusively(path, is_writable).map_err(|error| {
        let text = match Errno::from_io_error(&error) {
            Some(Errno::BUSY) => "the device is busy. Unmount it on all nodes".to_owned(),
            None if error.kind() == io::ErrorKind::ResourceBusy => error.to_string(),
            _ => format!("unable to open the device: {}", strerror(&error)),
        };
        (Status::Usage, text)
    })
}

fn stored_superblock(device: &dyn Device) -> Option<Superblock> {
    let superblock = Reader::new(device).ok()?.superblock;
    BlockKind::Superblock.check(superblock.as_bytes()).ok().map(|()| superblock)
}

/// A later mkfs leaves enough of a GFS2 for a repair, which would destroy the new file system.
fn ensure_not_reformatted(device: &FileDevice, path: &Path) -> Result<(), Failure> {
    if stored_superblock(device).is_some() {
        return Ok(());
    }
    match signatures::probe(path) {
        Ok(None) => Ok(()),
        Ok(Some(found)) if found.ends_with("(gfs2)") => Ok(()),
        Ok(Some(found)) => {
            let found = found.trim_end_matches('.');
            Err((
                Status::Failed,
                format!("it has no GFS2 superblock. {found}. If that is wrong, remove it with wipefs(8)"),
            ))
        }
        Err(why) => Err((
            Status::Failed,
            format!("it has no GFS2 superblock, and cannot be probed for another: {why}"),
        )),
    }
}
