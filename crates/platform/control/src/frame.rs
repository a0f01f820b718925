//! Message framing: a big-endian `u32` length followed by JSON.

use std::io::{Read, Write};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::ControlError;

/// Maximum size of a frame's JSON.
pub const FRAME_BYTES_MAX: u32 = 16 << 20;

/// The most that is preallocated on the basis of a frame's claimed length. Beyond that, the buffer grows as
/// data arrives.
const READ_AHEAD_BYTES: usize = 64 << 10;

/// Encodes `value` and sends it as one frame.
pub fn send<T: Serialize>(
    to: &mut impl Write,
    what: &'static str,
    timeout: Option<Duration>,
    value: &T,
) -> Result<(), ControlError> {
    to.write_all(&encode(what, value)?).map_err(|source| ControlError::transfer(what, timeout, source))
}

/// Encodes `value` as a frame, including its length prefix.
pub fn encode<T: Serialize>(what: &'static str, value: &T) -> Result<Vec<u8>, ControlError> {
    let mut bytes = vec![0; 4];
    serde_json::to_writer(&mut bytes, value).map_err(|source| ControlError::Encode { what, source })?;
    let length_bytes = (bytes.len() - 4) as u64;
    let length = u32::try_from(length_bytes)
        .ok()
        .filter(|&length| length <= FRAME_BYTES_MAX)
        .ok_or(ControlError::TooLarge { what, length_bytes, limit_bytes: FRAME_BYTES_MAX })?;
    bytes[..4].copy_from_slice(&length.to_be_bytes());
    Ok(bytes)
}

/// Receives one frame and returns its JSON bytes.
pub fn receive(
    from: &mut impl Read,
    what: &'static str,
    timeout: Option<Duration>,
) -> Result<Vec<u8>, ControlError> {
    receive_at_most(from, what, timeout, FRAME_BYTES_MAX)
}

pub(crate) fn receive_at_most(
    from: &mut impl Read,
    what: &'static str,
    timeout: Option<Duration>,
    limit_bytes: u32,
) -> Result<Vec<u8>, ControlError> {
    let fault = |source| ControlError::transfer(what, timeout, source);
    let mut length = [0; 4];
    from.read_exact(&mut length).map_err(fault)?;
    let length = u32::from_be_bytes(length);
    if length > limit_bytes {
        let length_bytes = u64::from(length);
        return Err(ControlError::TooLarge { what, length_bytes, limit_bytes });
    }
    let mut bytes = Vec::with_capacity((length as usize).min(READ_AHEAD_BYTES));
    from.take(u64::from(length)).read_to_end(&mut bytes).map_err(fault)?;
    if bytes.len() < length as usize {
        return Err(ControlError::Closed { awaited: what });
    }
    Ok(bytes)
}

/// Deserializes the bytes returned by [`receive`].
pub fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, ControlError> {
    serde_json::from_slice(bytes).map_err(|source| ControlError::Decode { what, source })
}
