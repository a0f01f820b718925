//! Calls to others, one at a time.

use std::io::{self, Read, Write};

use gluster_format::record::{self, MARK_BYTES};
use gluster_format::rpc::{Call, Message};
use gluster_format::xdr::Reader;

/// The other side does not speak as it should.
pub fn broken(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// Calls a procedure (program, version, number) with these arguments, and returns its results.
///
/// # Errors
/// If there is no answer, or not one to this call. The stream is of no more use then.
pub fn call(
    stream: &mut (impl Read + Write),
    xid: u32,
    procedure: (u32, u32, u32),
    arguments: &[u8],
) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; MARK_BYTES];
    Call { xid, procedure, caller: None }.write(&mut bytes);
    bytes.extend_from_slice(arguments);
    let mark = record::mark(bytes.len() - MARK_BYTES);
    bytes[..MARK_BYTES].copy_from_slice(&mark);
    stream.write_all(&bytes)?;
    let answer = receive(stream)?;
    let mut from = Reader::new(&answer);
    match Message::read(&mut from).map_err(broken)? {
        Message::Reply(reply) if reply.xid == xid => {
            reply.outcome.map_err(|why| broken(format!("it does not serve this program: {why:?}")))?;
        }
        _ => return Err(broken("an answer to something else")),
    }
    Ok(from.rest().to_vec())
}

/// One record.
///
/// # Errors
/// From the stream; if it is no record.
pub fn receive(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    loop {
        let mut mark = [0; MARK_BYTES];
        stream.read_exact(&mut mark)?;
        let (length, is_last) = record::unmark(mark, bytes.len()).map_err(broken)?;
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
