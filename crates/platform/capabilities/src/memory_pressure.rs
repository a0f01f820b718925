//! Protects a daemon from a shortage of memory, if writing dirty pages back depends on it.

use std::ffi::CStr;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use rustix::fs::{Mode, OFlags};
use rustix::process::configure_io_flusher_behavior;

const OOM_SCORE_ADJ: &CStr = c"/proc/self/oom_score_adj";

static IS_PROTECTED: AtomicBool = AtomicBool::new(false);

/// Allocates nothing, so it can run between fork(2) and execve(2).
fn write_oom_score(score: &str) -> io::Result<()> {
    let file = rustix::fs::open(OOM_SCORE_ADJ, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
    rustix::io::write(file, score.as_bytes())?;
    Ok(())
}

/// Exempts this process from the OOM killer, and marks the calling thread as part of the I/O path
/// (`PR_SET_IO_FLUSHER`). Its allocations then wait for no file system or device, and its writes are not throttled for
/// the dirty pages of other devices. Threads and processes that it starts inherit both.
///
/// # Errors
/// Without `CAP_SYS_RESOURCE`.
pub fn protect_from_memory_pressure() -> io::Result<()> {
    let score = write_oom_score("-1000");
    let flusher = configure_io_flusher_behavior(true);
    IS_PROTECTED.store(score.is_ok() || flusher.is_ok(), Relaxed);
    score.and(flusher.map_err(Into::into))
}

/// Undoes [`protect_from_memory_pressure`] in a process that has inherited it.
pub fn leave_memory_protection() {
    // These fail only if the protection was not granted.
    let _ = configure_io_flusher_behavior(false);
    let _ = write_oom_score("0");
}

/// Keeps `command` from inheriting [`protect_from_memory_pressure`]. The calling thread needs `CAP_SYS_RESOURCE`.
pub fn without_memory_protection(command: &mut Command) -> &mut Command {
    if !IS_PROTECTED.load(Relaxed) {
        return command;
    }
    // SAFETY: the closure only makes system calls.
    unsafe {
        command.pre_exec(|| {
            leave_memory_protection();
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `PF_MEMALLOC_NOIO`, in the flags of proc_pid_stat(5).
    const NO_IO: u32 = 0x8_0000;

    /// The OOM score adjustment of a child, and whether its allocations may wait for I/O.
    fn inherited(prepare: fn(&mut Command) -> &mut Command) -> (String, bool) {
        let output =
            prepare(Command::new("cat").args(["/proc/self/oom_score_adj", "/proc/self/stat"])).output();
        let text = String::from_utf8(output.unwrap().stdout).unwrap();
        let words: Vec<&str> = text.split_whitespace().collect();
        (words[0].to_owned(), words[9].parse::<u32>().unwrap() & NO_IO == 0)
    }

    #[test]
    fn an_agent_does_not_inherit_the_protection() {
        if protect_from_memory_pressure().is_err() {
            return println!("skip an_agent_does_not_inherit_the_protection: no CAP_SYS_RESOURCE");
        }
        assert_eq!(inherited(|command| command), ("-1000".to_owned(), false));
        assert_eq!(inherited(without_memory_protection), ("0".to_owned(), true));
    }
}
