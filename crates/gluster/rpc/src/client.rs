//! A blocking RPC client with one call in flight at a time.

use std::io::{self, Read, Write};

use gluster_format::record::{self, MARK_BYTES};
use gluster_format::rpc::{AcceptError, Call, Message};
use gluster_format::xdr::Reader;

/// The most callbacks that may precede a reply.
const CALLBACKS_MAX: usize = 1024;

/// Wraps a peer's protocol violation in an `InvalidData` error.
pub fn protocol_error(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// Calls `procedure` (program, version, number) without credentials, and returns the encoded results.
///
/// # Errors
/// If I/O fails, the server rejects the call, or the next record is not its reply. The stream is unusable
/// afterwards.
pub fn call(
    stream: &mut (impl Read + Write),
    xid: u32,
    procedure: (u32, u32, u32),
    arguments: &[u8],
) -> io::Result<Vec<u8>> {
    try_call(stream, xid, procedure, arguments)?.map_err(rejection_error)
}

/// The error of a call that the server has rejected.
pub fn rejection_error(why: AcceptError) -> io::Error {
    protocol_error(format!("the server does not serve this program: {why:?}"))
}

/// Like [`call`], but returns a rejection, after which the stream stays usable.
///
/// # Errors
/// If I/O fails, or the next record is not the reply.
pub fn try_call(
    stream: &mut (impl Read + Write),
    xid: u32,
    procedure: (u32, u32, u32),
    arguments: &[u8],
) -> io::Result<Result<Vec<u8>, AcceptError>> {
    send(stream, xid, procedure, arguments)?;
    results(&receive(stream)?, xid)?.ok_or_else(mismatch)
}

/// Like [`call`], on a stream on which the server also sends callbacks. Also returns whether any preceded the reply.
///
/// # Errors
/// Those of [`call`].
pub fn call_among_callbacks(
    stream: &mut (impl Read + Write),
    xid: u32,
    procedure: (u32, u32, u32),
    arguments: &[u8],
) -> io::Result<(Vec<u8>, bool)> {
    send(stream, xid, procedure, arguments)?;
    for callbacks in 0..CALLBACKS_MAX {
        if let Some(outcome) = results(&receive(stream)?, xid)? {
            return Ok((outcome.map_err(rejection_error)?, callbacks > 0));
        }
    }
    Err(mismatch())
}

fn send(stream: &mut impl Write, xid: u32, procedure: (u32, u32, u32), arguments: &[u8]) -> io::Result<()> {
    let mut bytes = vec![0; MARK_BYTES];
    Call { xid, procedure, caller: None }.write(&mut bytes);
    bytes.extend_from_slice(arguments);
    let mark = record::mark(bytes.len() - MARK_BYTES);
    bytes[..MARK_BYTES].copy_from_slice(&mark);
    stream.write_all(&bytes)
}

/// Decodes the reply to call `xid`. Returns `None` for a callback.
fn results(record: &[u8], xid: u32) -> io::Result<Option<Result<Vec<u8>, AcceptError>>> {
    let mut from = Reader::new(record);
    match Message::read(&mut from).map_err(protocol_error)? {
        Message::Reply(reply) if reply.xid == xid => Ok(Some(reply.outcome.map(|()| from.rest().to_vec()))),
        Message::Reply(_) => Err(mismatch()),
        Message::Call(_) => Ok(None),
    }
}

fn mismatch() -> io::Error {
    protocol_error("the server's reply does not match the call")
}

/// Blocks until one complete record has arrived, and returns it without its marks.
///
/// # Errors
/// If I/O fails or the record is too long.
pub fn receive(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    loop {
        let mut mark = [0; MARK_BYTES];
        stream.read_exact(&mut mark)?;
        if bytes.is_empty() && tls::is_tls_record(&mark) {
            return Err(tls::Error::PeerUsesTls.into());
        }
        let (length, is_last) = record::decode_mark(mark, bytes.len()).map_err(protocol_error)?;
        let there = bytes.len();
        Read::take(&mut *stream, length as u64).read_to_end(&mut bytes)?;
        if bytes.len() < there + length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if is_last {
            return Ok(bytes);
        }
    }
}
