//! Sends replies and notifications to the kernel, each as a header and a body in one writev(2).

use std::io::{self, IoSlice};

use rustix::io::Errno;
use zerocopy::IntoBytes;

use crate::abi::OutHeader;
use crate::device::Transport;
use crate::request::Unique;

/// A FUSE reply or notification whose body consists of at most this many buffers is sent without a heap
/// allocation.
const PARTS_USUAL: usize = 7;

/// Sends one answer or notification. Empty parts are left out.
pub fn send(transport: &impl Transport, unique: u64, error: i32, parts: &[IoSlice<'_>]) -> io::Result<()> {
    let body_bytes: usize = parts.iter().map(|part| part.len()).sum();
    let len =
        u32::try_from(size_of::<OutHeader>() + body_bytes).map_err(|_| io::Error::from(Errno::MSGSIZE))?;
    let head = OutHeader { len, error, unique };
    let all = std::iter::once(IoSlice::new(head.as_bytes()))
        .chain(parts.iter().copied().filter(|part| !part.is_empty()));
    if parts.len() > PARTS_USUAL {
        return transport.send(&all.collect::<Vec<_>>());
    }
    let mut slices = [IoSlice::new(&[]); 1 + PARTS_USUAL];
    let used = slices.iter_mut().zip(all).map(|(slice, part)| *slice = part).count();
    transport.send(&slices[..used])
}

/// Sends a reply. It is not an error if the request was interrupted or aborted, or the file system unmounted.
pub fn answer(
    transport: &impl Transport,
    unique: Unique,
    outcome: Result<&[IoSlice<'_>], Errno>,
) -> io::Result<()> {
    unless_abandoned(match outcome {
        Ok(parts) => send(transport, unique.0, 0, parts),
        Err(error) => send(transport, unique.0, -error.raw_os_error(), &[]),
    })
}

pub fn unless_abandoned(sent: io::Result<()>) -> io::Result<()> {
    match sent {
        Err(e) if matches!(Errno::from_io_error(&e), Some(Errno::NOENT | Errno::NODEV)) => Ok(()),
        sent => sent,
    }
}
