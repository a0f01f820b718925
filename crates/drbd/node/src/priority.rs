//! Keeps a resource's answers to pings on time on a loaded server. A late one breaks the connection, and can get a
//! healthy node fenced.
//!
//! The kernel's DRBD answers from a real-time thread. Here the same thread also moves the data, so it must not exclude
//! all others from its processor.

use std::io;

/// Gives the thread nine times the share of an ordinary one.
const NICE: i32 = -10;

/// Raises the priority of the calling thread. Threads and processes that it starts get the ordinary one.
pub fn raise() -> io::Result<()> {
    // SAFETY: all zeroes are a valid `sched_param`.
    let parameter: libc::sched_param = unsafe { std::mem::zeroed() };
    let policy = libc::SCHED_OTHER | libc::SCHED_RESET_ON_FORK;
    // SAFETY: the kernel only reads `parameter`.
    if unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, policy, &raw const parameter) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let current = rustix::process::getpriority_process(None)?;
    Ok(rustix::process::setpriority_process(None, current.min(NICE))?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_calling_thread_is_raised() {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let raised = move || super::raise().map(|()| [nice(), std::thread::spawn(nice).join().unwrap()]);
        match std::thread::spawn(raised).join().unwrap() {
            Ok(values) => assert_eq!(values, [super::NICE, 0]),
            Err(error) => println!("skip only_the_calling_thread_is_raised: {error}"),
        }
    }
}
