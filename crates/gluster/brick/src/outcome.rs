//! The result of a file operation, and its encoding as a reply.

use gluster_format::dict::Dict;
use gluster_format::fop::Reply;
use gluster_format::xdr::Xdr;
use rustix::io::Errno;

#[derive(Debug)]
pub struct Success<B> {
    /// `op_ret`: 0, or a count of bytes or entries.
    pub result: i32,
    /// `op_errno`. READ and READDIR set it to ENOENT on success to signal the end of the file or directory.
    pub errno: i32,
    /// The operation-specific part of the reply.
    pub body: B,
    /// Answers to the keys in the request's xdata.
    pub xdata: Dict<'static>,
}

impl<B> Success<B> {
    pub fn with_xdata(body: B, xdata: Dict<'static>) -> Self {
        Self { result: 0, errno: 0, body, xdata }
    }

    /// Sets `op_ret` to a count of bytes or entries.
    pub fn with_op_ret(self, result: usize) -> Self {
        Self { result: result as i32, ..self }
    }
}

impl<B> From<B> for Success<B> {
    fn from(body: B) -> Self {
        Self::with_xdata(body, Dict::ABSENT)
    }
}

/// A failed operation. A few failures carry details in xdata.
#[derive(Debug)]
pub struct Failure {
    pub errno: Errno,
    pub xdata: Dict<'static>,
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Self {
        Self { errno, xdata: Dict::ABSENT }
    }
}

pub type Outcome<B> = Result<Success<B>, Failure>;

/// Encodes an outcome as XDR. A failure is encoded with a default body, as the protocol requires.
pub fn encode_reply<'a, B: Xdr<'a> + Default>(outcome: Outcome<B>) -> Vec<u8> {
    let reply = match outcome {
        Ok(Success { result, errno, body, xdata }) => Reply { result, errno, xdata, body },
        Err(Failure { errno, xdata }) => {
            Reply { result: -1, errno: errno.raw_os_error(), xdata, body: B::default() }
        }
    };
    let mut bytes = Vec::with_capacity(512);
    reply.write(&mut bytes);
    bytes
}
