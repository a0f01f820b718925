//! A helper program that takes or tests one flock(2) or fcntl(2) lock.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, ValueEnum};

/// What to do with the lock, and what is printed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Action {
    /// Wait for the lock, print `held`, and keep it until killed
    Hold,
    /// Print `granted` or `busy` without waiting, and exit
    Try,
    /// Print `free`, or the conflicting fcntl(2) lock as `read|write START LENGTH`
    Test,
}

/// The command line of `interop file-lock`.
#[derive(Args, Debug)]
pub struct FileLock {
    action: Action,
    /// The file, which is created if necessary
    file: PathBuf,
    /// Ask for a shared lock instead of an exclusive one
    #[arg(long)]
    shared: bool,
    /// Use flock(2) instead of fcntl(2)
    #[arg(long, conflicts_with_all = ["start", "length"])]
    flock: bool,
    /// The first byte of the range
    #[arg(long, default_value_t = 0)]
    start: i64,
    /// The length of the range; 0 has no end
    #[arg(long, default_value_t = 0)]
    length: i64,
}

impl FileLock {
    /// Performs the action. With `hold`, returns only on an error.
    pub fn run(&self) -> anyhow::Result<()> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = options.open(&self.file).with_context(|| self.file.display().to_string())?;
        match self.action {
            Action::Hold => {
                self.take(&file, true)?;
                println!("held");
                loop {
                    std::thread::park();
                }
            }
            Action::Try => match self.take(&file, false) {
                Ok(()) => println!("granted"),
                Err(why) if why.kind() == io::ErrorKind::WouldBlock => println!("busy"),
                Err(why) => return Err(why.into()),
            },
            Action::Test => {
                anyhow::ensure!(!self.flock, "flock(2) cannot test a lock; use `try`");
                let found = self.fcntl(&file, libc::F_GETLK)?;
                match i32::from(found.l_type) {
                    libc::F_UNLCK => println!("free"),
                    libc::F_RDLCK => println!("read {} {}", found.l_start, found.l_len),
                    _ => println!("write {} {}", found.l_start, found.l_len),
                }
            }
        }
        Ok(())
    }

    fn take(&self, file: &File, waits: bool) -> io::Result<()> {
        match (self.flock, self.shared, waits) {
            (false, _, true) => self.fcntl(file, libc::F_SETLKW).map(drop),
            (false, _, false) => self.fcntl(file, libc::F_SETLK).map(drop),
            (true, true, true) => file.lock_shared(),
            (true, false, true) => file.lock(),
            (true, true, false) => Ok(file.try_lock_shared()?),
            (true, false, false) => Ok(file.try_lock()?),
        }
    }

    fn fcntl(&self, file: &File, command: libc::c_int) -> io::Result<libc::flock> {
        let l_type = if self.shared { libc::F_RDLCK } else { libc::F_WRLCK } as i16;
        let l_whence = libc::SEEK_SET as i16;
        let mut lock = libc::flock { l_type, l_whence, l_start: self.start, l_len: self.length, l_pid: 0 };
        // SAFETY: the three locking commands read or write one `flock` structure.
        let done = unsafe { libc::fcntl(file.as_raw_fd(), command, &mut lock) };
        if done == 0 { Ok(lock) } else { Err(io::Error::last_os_error()) }
    }
}
