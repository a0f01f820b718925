//! What an operation comes to.

use gluster_format::dict::Dict;
use gluster_format::fop::Reply;
use gluster_format::xdr::Xdr;
use rustix::io::Errno;

/// A result, with a dictionary beside it.
#[derive(Debug)]
pub struct Done<B> {
    /// `op_ret`.
    pub result: i32,
    /// `op_errno` of a success: some say there how they ended.
    pub errno: i32,
    /// What was asked for.
    pub body: B,
    /// What else was asked for.
    pub xdata: Dict<'static>,
}

impl<B> Done<B> {
    /// A result with this beside it.
    pub fn with(body: B, xdata: Dict<'static>) -> Self {
        Self { result: 0, errno: 0, body, xdata }
    }

    /// The same with another `op_ret`.
    pub fn counting(self, result: usize) -> Self {
        Self { result: result as i32, ..self }
    }
}

impl<B> From<B> for Done<B> {
    fn from(body: B) -> Self {
        Self::with(body, Dict::ABSENT)
    }
}

/// A failure; a few say more than a number.
#[derive(Debug)]
pub struct Failed {
    /// As on Linux.
    pub errno: Errno,
    /// What else there is to say.
    pub xdata: Dict<'static>,
}

impl From<Errno> for Failed {
    fn from(errno: Errno) -> Self {
        Self { errno, xdata: Dict::ABSENT }
    }
}

/// Either.
pub type Outcome<B> = Result<Done<B>, Failed>;

/// The bytes of a reply. After a failure the body is there as well, and empty.
pub fn encode<'a, B: Xdr<'a> + Default>(outcome: Outcome<B>) -> Vec<u8> {
    let reply = match outcome {
        Ok(Done { result, errno, body, xdata }) => Reply { result, errno, xdata, body },
        Err(Failed { errno, xdata }) => {
            Reply { result: -1, errno: errno.raw_os_error(), xdata, body: B::default() }
        }
    };
    let mut bytes = Vec::with_capacity(512);
    reply.write(&mut bytes);
    bytes
}
