//! Where records are written. Everything here may block.

use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use crate::record::{Origin, Record};
use crate::settings::{Format, Target};

const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";

/// A file's `DEVICE:INODE`, in the format of `JOURNAL_STREAM`.
fn identity(file: impl AsFd) -> Option<String> {
    rustix::fs::fstat(file).ok().map(|stat| format!("{}:{}", stat.st_dev, stat.st_ino))
}

/// Whether standard error is connected to the journal. The presence of `JOURNAL_STREAM` is not enough,
/// because children inherit it with another standard error (systemd.exec(5)).
pub fn stderr_is_journal() -> bool {
    std::env::var("JOURNAL_STREAM").is_ok_and(|stream| Some(stream) == identity(io::stderr()))
}

pub fn journal_is_running() -> bool {
    connect_to_journal().is_ok()
}

fn connect_to_journal() -> io::Result<File> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(JOURNAL_SOCKET)?;
    Ok(std::os::fd::OwnedFd::from(socket).into())
}

pub struct Sink {
    target: Target,
    format: Format,
    path: PathBuf,
    origin: Origin,
    file: Option<File>,
    /// Whether the last line was cut short by a full disk, so that the next record must start a new one.
    is_torn: bool,
}

impl Sink {
    pub fn new(target: Target, format: Format, file: &Path, origin: Origin) -> Self {
        let path = match target {
            Target::Journal => JOURNAL_SOCKET.into(),
            Target::Kernel => "/dev/kmsg".into(),
            Target::Stderr => "/dev/stderr".into(),
            // Daemons change their working directory.
            Target::File => std::path::absolute(file).unwrap_or_else(|_| file.into()),
        };
        Self { target, format, path, origin, file: None, is_torn: false }
    }

    /// Opens the log for the first time. For a log file, it first creates the directory if that is missing.
    pub fn create(&mut self) -> io::Result<()> {
        let directory = self.path.parent().filter(|_| self.target == Target::File);
        directory
            .map_or(Ok(()), |directory| DirBuilder::new().recursive(true).mode(0o755).create(directory))
            .and_then(|()| self.reopen())
            .map_err(|error| io::Error::new(error.kind(), format!("log {}: {error}", self.path.display())))
    }

    /// Reopens the log, to follow a rotated file or a restarted journald. After an error the previous
    /// descriptor stays in use.
    pub fn reopen(&mut self) -> io::Result<()> {
        let file = match self.target {
            Target::Stderr | Target::Kernel if self.file.is_some() => return Ok(()),
            Target::Stderr => io::stderr().as_fd().try_clone_to_owned()?.into(),
            Target::Kernel => File::options().write(true).open(&self.path)?,
            Target::Journal => connect_to_journal()?,
            // The mode is explicit because bricks run with umask 0.
            Target::File => File::options().create(true).append(true).mode(0o600).open(&self.path)?,
        };
        // glusterd gives its children their log as standard error, which would keep a rotated file open.
        if self.file.as_ref().is_some_and(|old| identity(old) == identity(io::stderr())) {
            rustix::stdio::dup2_stderr(&file)?;
        }
        self.file = Some(file);
        Ok(())
    }

    /// Writes a record with a single write(2), so that several processes can share a file.
    pub fn write(&mut self, record: &Record) -> io::Result<()> {
        let mut bytes = match (self.target, self.format) {
            (Target::Journal, _) => record.journal(&self.origin),
            (Target::Kernel, _) => record.kernel(&self.origin).into(),
            (_, Format::Text) => record.text(&self.origin).into(),
            (_, Format::Json) => record.json(&self.origin).into(),
        };
        if self.is_torn {
            bytes.insert(0, b'\n');
        }
        self.is_torn = self.file.as_ref().ok_or(io::ErrorKind::NotFound)?.write(&bytes)? < bytes.len();
        if self.is_torn { Err(io::ErrorKind::WriteZero.into()) } else { Ok(()) }
    }
}
