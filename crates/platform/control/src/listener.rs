//! Creates listening sockets and their directories with safe modes, and replaces stale sockets.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, Mode, fchmod, flock};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use crate::error::ControlError;

const BACKLOG: i32 = 128;

/// Creates a directory and its missing parents with mode 0755, whatever the umask is. Existing ones keep their mode.
pub fn create_socket_directory(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), create_socket_directory)?;
    match fs::DirBuilder::new().mode(0o755).create(path) {
        Ok(()) => fs::set_permissions(path, Permissions::from_mode(0o755)),
        Err(_) if path.is_dir() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Listens on a new socket file that has mode 0600 from the moment it exists. Usable for any protocol.
pub fn bind_private(path: &Path) -> io::Result<UnixListener> {
    let socket =
        rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    // On Linux the file takes its mode from the descriptor.
    fchmod(&socket, Mode::RUSR | Mode::WUSR)?;
    rustix::net::bind(&socket, &SocketAddrUnix::new(path)?)?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket.into())
}

/// Like [`bind_private`], but first removes a stale socket. Fails if another daemon is listening.
pub fn bind_exclusive(path: &Path) -> Result<UnixListener, ControlError> {
    let system = |step| move |source| ControlError::System { step, path: path.into(), source };
    // The lock makes probing, removing and binding atomic among daemons that start together. Locking the
    // directory would also work, but any user could hold that lock.
    let lock_path = path.with_extension("lock");
    let _lock = lock(&lock_path).map_err(system("lock"))?;
    let bound = remove_stale(path).and_then(|()| bind_private(path).map_err(system("bind")));
    fs::remove_file(&lock_path).map_err(system("unlock"))?;
    bound
}

/// Opens and locks the lock file at `path`. Each holder removes the file before unlocking it, so this retries
/// if the file was removed while it waited.
fn lock(path: &Path) -> io::Result<File> {
    loop {
        let file = File::options().append(true).create(true).mode(0o600).open(path)?;
        flock(&file, FlockOperation::LockExclusive)?;
        if file.metadata()?.nlink() > 0 {
            return Ok(file);
        }
    }
}

/// Removes the socket at `path` if no process listens on it.
fn remove_stale(path: &Path) -> Result<(), ControlError> {
    let system = |step, source| ControlError::System { step, path: PathBuf::from(path), source };
    match UnixStream::connect(path) {
        Ok(_) => Err(ControlError::AlreadyServed { path: path.into() }),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => {
            let metadata = fs::symlink_metadata(path).map_err(|e| system("stat", e))?;
            // Connecting to a file that is not a socket is refused too, but such a file must not be removed.
            if !std::os::unix::fs::FileTypeExt::is_socket(&metadata.file_type()) {
                return Err(system("replace", io::Error::other("exists and is not a socket")));
            }
            fs::remove_file(path).map_err(|e| system("remove stale", e))
        }
        Err(e) => Err(system("probe", e)),
    }
}
