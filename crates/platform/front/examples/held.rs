//! Serves a file as a block device from a supervised worker until SIGTERM: `held hold DIRECTORY NODE FILE
//! MIB`. The worker may be killed at any time; its process id is in NODE.pid.

#[path = "../tests/clients/store.rs"]
mod store;
mod until;

use std::error::Error;
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::path::Path;

use front::{Access, FuseFile, LoopDevice};
use rustix::mm::{MlockAllFlags, mlockall};
use supervisor::{HandoverRecord, Supervisor, WorkerExit, supervise};

const FILE: &str = "file";
const LOOP: &str = "loop";

fn hold(words: &[OsString]) -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = [OsString::from("work")].into_iter().chain(words.iter().cloned()).collect();
    match supervise(&std::env::current_exe()?, &arguments, supervisor::StuckPolicy::Wait)? {
        WorkerExit::Exited(0) => Ok(()),
        ended => Err(format!("the worker ended: {ended:?}").into()),
    }
}

fn take(records: &mut Vec<HandoverRecord>, name: &str) -> Option<HandoverRecord> {
    let at = records.iter().position(|records| records.name == name)?;
    Some(records.swap_remove(at))
}

fn work(words: &[String]) -> Result<(), Box<dyn Error>> {
    let [directory, node, backing, mib] = words else { return Err("work DIRECTORY NODE FILE MIB".into()) };
    let size_bytes = mib.parse::<u64>()? << 20;
    let stop = until::stop_on_signals()?;
    mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE)?;
    let mut supervisor = Supervisor::from_env()?.ok_or("no supervisor")?;
    let mut records = supervisor.restore()?;
    let backing = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(backing)?;
    backing.set_len(size_bytes)?;
    let mut store = backing;

    let mut file = match take(&mut records, FILE) {
        Some(records) => FuseFile::resume(records.fds, &records.data)?,
        None => FuseFile::mount(Path::new(directory), "disk", size_bytes, Access::ReadWrite)?,
    };
    supervisor.store(FILE, &file.handover_record(), &file.descriptors())?;
    let path = file.path();
    let (served, serving_ends) = rustix::pipe::pipe()?;
    std::thread::scope(|scope| -> Result<(), Box<dyn Error>> {
        let server = scope.spawn(|| store::serve(&mut file, &mut store, Some(&served)));
        let device = match take(&mut records, LOOP) {
            Some(mut records) => LoopDevice::resume(records.fds.remove(0), &records.data)?,
            None => {
                let device = LoopDevice::bind(&path, Path::new(node), 512, Access::ReadWrite)?;
                supervisor.store(LOOP, &device.handover_record(), &[device.descriptor()])?;
                device
            }
        };
        std::fs::write(format!("{node}.pid"), std::process::id().to_string())?;
        until::wait_readable(&stop)?;
        let released = device.release();
        supervisor.remove(LOOP)?;
        drop(serving_ends);
        server.join().map_err(|_| "the server panicked")??;
        Ok(released?)
    })?;
    file.unmount()?;
    supervisor.remove(FILE)?;
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    match words.split_first() {
        Some((word, rest)) if word == "hold" => hold(rest),
        Some((word, rest)) if word == "work" => {
            work(&rest.iter().map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>())
        }
        _ => Err("usage: held hold DIRECTORY NODE FILE MIB".into()),
    }
}
