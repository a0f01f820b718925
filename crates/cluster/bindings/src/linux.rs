//! Scheduling, signals and the watchdog device.

use std::ffi::c_int;
use std::fs::File;
use std::io;

use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

const WDIOC_SETTIMEOUT: Opcode = opcode::read_write::<c_int>(b'W', 6);

/// Gives the calling thread this priority of `SCHED_RR`. Threads and processes that it starts do not inherit it.
pub fn set_real_time_priority(priority: c_int) -> io::Result<()> {
    // SAFETY: all zeroes are a valid `sched_param`, whose other fields depend on the C library.
    let mut parameter: libc::sched_param = unsafe { std::mem::zeroed() };
    parameter.sched_priority = priority;
    let policy = libc::SCHED_RR | libc::SCHED_RESET_ON_FORK;
    // SAFETY: the kernel only reads `parameter`. musl has no working wrapper for this call.
    let code = unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, policy, &raw const parameter) };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

pub fn ignore_sigpipe() {
    // SAFETY: ignoring a signal installs no code.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
}

pub fn set_watchdog_timeout(watchdog: &File, mut timeout_s: c_int) -> io::Result<()> {
    // SAFETY: the request reads an `int` of seconds, and replaces it with the timeout that the driver has chosen.
    Ok(unsafe { ioctl(watchdog, Updater::<WDIOC_SETTIMEOUT, c_int>::new(&mut timeout_s)) }?)
}
