//! Selects the failed requests that an administrator has to know of.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use fuse::abi::opcode;
use fuse::{Errno, Operation, Request};
use gluster_client::Failure;
use logging::LogLimit;

use super::Handler;

/// The errors that the volume's state causes. Others, such as ENOENT, are ordinary answers.
const FAULTS: [Errno; 7] =
    [Errno::IO, Errno::NOTCONN, Errno::TIMEDOUT, Errno::BADFD, Errno::ROFS, Errno::NOSPC, Errno::DQUOT];

/// During an outage, every request fails.
static LOG_LIMIT: LogLimit = LogLimit::new();

/// The name in the request's directory to which an operation applies.
const fn entry_name<'a>(operation: &Operation<'a>) -> Option<&'a OsStr> {
    match *operation {
        Operation::Create(_, name)
        | Operation::Link { name, .. }
        | Operation::Lookup(name)
        | Operation::Mkdir(_, name)
        | Operation::Mknod(_, name)
        | Operation::Rename { name, .. }
        | Operation::Rmdir(name)
        | Operation::Symlink { name, .. }
        | Operation::Unlink(name) => Some(name),
        _ => None,
    }
}

impl Handler {
    pub(super) fn log_failure(&self, request: &Request<'_>, errno: Errno) {
        if !FAULTS.contains(&errno) {
            return;
        }
        let Some(gfid) = self.nodes.gfid(request.node) else { return };
        let failure = Failure {
            operation: opcode::name(request.opcode),
            gfid,
            name: entry_name(&request.operation).map(|name| name.as_bytes().to_vec()),
            errno: gluster_client::Errno(errno.raw_os_error()),
        };
        // The reply must not wait for a graph switch.
        if let Some(volume) = self.current.try_read()
            && LOG_LIMIT.admits(None, format_args!("{failure:?}"))
        {
            volume.log_failure(failure);
        }
    }
}
