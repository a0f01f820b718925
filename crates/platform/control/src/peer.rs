//! The credentials of a client, as the kernel recorded them at connect(2).

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;

use crate::role::Role;

/// Read directly: a name service that hangs must not keep root from a storage daemon.
const GROUP_FILE: &str = "/etc/group";

/// A client that has a role.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Peer {
    /// Process; 0 if it lives in a process namespace that we do not see.
    pub pid: u32,
    /// Effective user.
    pub uid: u32,
    /// What it may ask for.
    pub role: Role,
}

/// Any process that has connected.
pub struct Credentials {
    /// As [`Peer::pid`].
    pub pid: u32,
    /// As [`Peer::uid`].
    pub uid: u32,
    /// None: it may ask for nothing.
    pub role: Option<Role>,
}

impl Credentials {
    /// By `SO_PEERCRED` and `SO_PEERGROUPS`. Root and the daemon's own user are administrators.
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

/// A `SOL_SOCKET` option whose value is an array of 32-bit integers.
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
