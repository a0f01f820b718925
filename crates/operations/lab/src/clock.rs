//! Per-server wall clock offsets, implemented with libfaketime.
//!
//! Time namespaces cover only the monotonic clocks, so the offset is added in user space. It is stored in a
//! file in the server's directory: it survives reboots like a wrong hardware clock, and a change reaches
//! every program at once.
//!
//! Programs load the library through `LD_PRELOAD`, which `nova ssh` and systemd set once a server has a clock
//! fault. /etc/ld.so.preload would not do: a program without the other environment variables would see its
//! monotonic clock jump. Process 1, programs that were already running, and programs that clear their
//! environment (cron jobs) keep the true time. Monotonic clocks and file timestamps are unaffected.
//!
//! libfaketime 0.9.10 treats every timerfd and `clock_nanosleep` deadline as wall clock time, which breaks
//! programs that wait on a monotonic clock (users of sd-event, Python's `sleep`). Servers therefore get a
//! copy of the library in which these symbols are hidden.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use os::atomic_file::{self, DEFAULT_MODE, Durability};
use rustix::process::Signal;

use crate::error::{Context, Error, Result};
use crate::incarnation::Incarnation;
use crate::layout::Lab;
use crate::state::{Init, Server};

/// The path, inside the server, of the file that holds the clock offset.
const OFFSET_FILE: &str = "/var/lib/lockstep/clock";

/// The path, inside the server, of the patched copy of libfaketime.
const PATCHED_LIBRARY: &str = "/var/lib/lockstep/clock.so";

/// The libfaketime symbols to hide, so that programs call the C library's functions instead.
const HIDDEN_SYMBOLS: [&[u8]; 3] = [b"\0timerfd_settime\0", b"\0timerfd_gettime\0", b"\0clock_nanosleep\0"];

/// The systemd drop-in that passes the libfaketime variables to all units.
const SYSTEMD_DROP_IN: &str = "run/systemd/system.conf.d/lab-clock.conf";

/// The paths at which distributions install the thread-safe variant of libfaketime.
fn libraries() -> [PathBuf; 3] {
    let place = |directory: &str| Path::new(directory).join("faketime/libfaketimeMT.so.1");
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    [place(&multiarch), place("/usr/lib64"), place("/usr/lib")]
}

/// Finds libfaketime on the host.
pub fn library() -> Result<PathBuf> {
    libraries().into_iter().find(|path| path.exists()).ok_or_else(|| {
        Error::refused(format!(
            "fault clock: {} does not exist; install the package libfaketime on this machine",
            libraries()[0].display()
        ))
    })
}

/// Writes the server's patched copy of libfaketime unless it exists. The copy is never removed, because
/// running programs pass `LD_PRELOAD` on to their children even after the fault is healed.
fn install_library(copy: &Path) -> Result<()> {
    let library = library()?;
    if copy.exists() {
        return Ok(());
    }
    let write = || -> io::Result<()> {
        copy.parent().map_or(Ok(()), fs::create_dir_all)?;
        atomic_file::replace(copy, &hide_symbols(fs::read(&library)?), DEFAULT_MODE, Durability::Unsynced)
    };
    write().context(|| format!("copy {} to {}", library.display(), copy.display()))
}

/// Returns the host path of the file that holds the server's clock offset.
fn offset_file(lab: &Lab, server: &Server) -> PathBuf {
    lab.server_dir(server.id).join("lockstep/clock")
}

/// Hides symbols by changing the case of their first letter, so that the dynamic linker resolves them in the
/// next library.
fn hide_symbols(mut library: Vec<u8>) -> Vec<u8> {
    for name in HIDDEN_SYMBOLS {
        let mut from = 0;
        while let Some(at) = library[from..].windows(name.len()).position(|bytes| bytes == name) {
            library[from + at + 1] ^= 0x20;
            from += at + name.len();
        }
    }
    library
}

/// Returns the `NAME=value` variables that apply the server's clock offset. Empty if there is no offset.
pub fn environment(lab: &Lab, server: &Server) -> Vec<String> {
    if !offset_file(lab, server).exists() {
        return Vec::new();
    }
    vec![
        format!("LD_PRELOAD={PATCHED_LIBRARY}"),
        format!("FAKETIME_TIMESTAMP_FILE={OFFSET_FILE}"),
        // Make programs see a change at once instead of seconds later.
        "FAKETIME_NO_CACHE=1".to_owned(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
        // Otherwise the timestamps of files written before the jump would shift too.
        "NO_FAKE_STAT=1".to_owned(),
    ]
}

/// Writes the systemd drop-in for the clock offset below `root`. Does nothing without an offset or without
/// systemd.
pub fn write_systemd_drop_in(lab: &Lab, server: &Server, root: &Path) -> Result<()> {
    let variables = environment(lab, server);
    if server.init != Init::Systemd || variables.is_empty() {
        return Ok(());
    }
    let path = root.join(SYSTEMD_DROP_IN);
    let quoted: Vec<String> = variables.iter().map(|variable| format!("\"{variable}\"")).collect();
    let write = || -> io::Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&path, format!("[Manager]\nDefaultEnvironment={}\n", quoted.join(" ")))
    };
    write().context(|| format!("write {}", path.display()))
}

/// Sets a server's clock offset in milliseconds; 0 removes it. The caller must hold the lab's lock.
pub fn set(lab: &Lab, server: &Server, ahead_ms: i64) -> Result<()> {
    let path = offset_file(lab, server);
    let running = Incarnation::running(lab, server.id)?;
    if ahead_ms == 0 {
        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            done => done.context(|| format!("remove {}", path.display()))?,
        }
    } else {
        install_library(&path.with_extension("so"))?;
        let write = || -> io::Result<()> {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            let line = format!("{:+.3}\n", ahead_ms as f64 / 1e3);
            atomic_file::replace(&path, line.as_bytes(), DEFAULT_MODE, Durability::Unsynced)
        };
        write().context(|| format!("write {}", path.display()))?;
    }
    let Some(incarnation) = running.filter(|_| server.init == Init::Systemd) else { return Ok(()) };
    if ahead_ms == 0 {
        // The drop-in may not exist.
        let _ = fs::remove_file(incarnation.host_path(SYSTEMD_DROP_IN));
    } else {
        write_systemd_drop_in(lab, server, &incarnation.host_path("/"))?;
    }
    // SIGHUP makes systemd reload its configuration, like `systemctl daemon-reload`.
    incarnation.init.signal(Signal::HUP);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::hide_symbols;

    #[test]
    fn hiding_symbols_changes_only_their_names() {
        let names = b"\0time\0timerfd_settime\0timer_settime\0timerfd_gettime\0timerfd_settime\0x";
        let patched = hide_symbols(names.to_vec());
        assert_eq!(patched, b"\0time\0Timerfd_settime\0timer_settime\0Timerfd_gettime\0Timerfd_settime\0x");
    }
}
