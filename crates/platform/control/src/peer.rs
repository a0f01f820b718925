//! The credentials of a client, as the kernel recorded them at connect(2).

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;

use crate::role::Role;

/// The file from which group names are read. It is read directly rather than through the name service,
/// because a hung name service must not lock root out of a storage daemon.
pub(crate) const GROUP_FILE: &str = "/etc/group";

/// A client of a daemon's control socket, with the access role that it has been granted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Peer {
    /// The process id, or 0 if the client is in a PID namespace that the daemon cannot see.
    pub pid: u32,
    /// The client's effective user id.
    pub uid: u32,
    /// The role that determines which requests the client may make.
    pub role: Role,
}

/// The identity of a process that has connected to a daemon's control socket, before it is known to have any
/// access rights.
pub struct Credentials {
    /// The client's process id, or 0 if it is in another PID namespace.
    pub pid: u32,
    /// The effective user id of the client process when it connected to the control socket.
    pub uid: u32,
    /// The client's access role, or `None` if its user may make no requests.
    pub role: Option<Role>,
}

impl Credentials {
    /// Reads the credentials with `SO_PEERCRED` and `SO_PEERGROUPS`. Root and the daemon's own user are
    /// administrators.
    pub fn of(stream: &UnixStream) -> io::Result<Self> {
        // `struct ucred`.
        let [pid, uid, gid] = socket_option(stream, libc::SO_PEERCRED)?[..] else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        if is_own_user(uid) {
            return Ok(Self { pid, uid, role: Some(Role::Admin) });
        }
        let mut gids = socket_option(stream, libc::SO_PEERGROUPS)?;
        gids.push(gid);
        let group_file = std::fs::read(GROUP_FILE).unwrap_or_default();
        Ok(Self { pid, uid, role: Role::of_groups(&gids, &String::from_utf8_lossy(&group_file)) })
    }
}

/// Whether `uid` is root or the user that this process runs as.
pub fn is_own_user(uid: u32) -> bool {
    uid == 0 || uid == rustix::process::geteuid().as_raw()
}

/// Reads a `SOL_SOCKET` option whose value is an array of 32-bit integers.
fn socket_option(stream: &UnixStream, option: libc::c_int) -> io::Result<Vec<u32>> {
    let mut values = vec![0_u32; 16];
    loop {
        let mut bytes = size_of_val(&values[..]) as libc::socklen_t;
        // SAFETY: both pointers are to live locals, and `bytes` is the size of the buffer.
        let status = unsafe {
            let buffer = values.as_mut_ptr().cast();
            libc::getsockopt(stream.as_raw_fd(), libc::SOL_SOCKET, option, buffer, &raw mut bytes)
        };
        let error = (status != 0).then(io::Error::last_os_error);
        // With ERANGE the kernel reports the size it needs, which is fixed for the connection.
        values.resize(bytes as usize / size_of::<u32>(), 0);
        match error {
            None => return Ok(values),
            Some(error) if error.raw_os_error() == Some(libc::ERANGE) => {}
            Some(error) => return Err(error),
        }
    }
}
