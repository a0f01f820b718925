//! Splits a socket's byte stream into DRBD packets.
//!
//! Every payload ends up in an aligned buffer. Large payloads are read directly into it. Small ones are
//! copied from the staging buffer, which is cheaper than a separate system call.

use block::Buffer;
use drbd_format::Malformed;
use drbd_format::auth::Digest;
use drbd_format::wire::{Agreed, Command, Header, Packet, body_bytes};

/// Size of the read-ahead buffer, which lets one system call receive many packets.
const STAGING_BYTES: usize = 64 << 10;

/// The rest of a payload is read directly into its buffer if at least this many bytes are missing.
const DIRECT_BYTES_MIN: usize = 16 << 10;

#[derive(Debug)]
pub struct ReceivedPacket {
    /// The volume number from the packet header.
    pub volume: u16,
    pub packet: Packet,
    /// The data that follows the packet's fixed fields.
    pub payload: Option<Buffer>,
    /// The payload does not match its `data-integrity-alg` digest.
    pub digest_mismatch: bool,
}

/// A packet whose payload is still being received.
#[derive(Debug)]
struct PartialPacket {
    volume: u16,
    packet: Packet,
    /// The algorithm and the expected digest of the payload.
    digest: Option<(Digest, Vec<u8>)>,
    buffer: Buffer,
    filled: usize,
}

/// The packet decoder of one socket. Read into [`space`](Self::space), report the count to
/// [`filled`](Self::filled), then call [`next_packet`](Self::next_packet) until it returns `None`.
#[derive(Debug)]
pub struct PacketDecoder {
    staging: Box<[u8]>,
    start: usize,
    end: usize,
    partial: Option<PartialPacket>,
    /// The protocol version and features used to decode the following packets.
    pub agreed: Agreed,
    /// The `data-integrity-alg` digest that the following data packets carry.
    pub integrity: Option<Digest>,
}

impl PacketDecoder {
    pub fn new(agreed: Agreed) -> Self {
        Self {
            staging: vec![0; STAGING_BYTES].into(),
            start: 0,
            end: 0,
            partial: None,
            agreed,
            integrity: None,
        }
    }

    /// The partly received packet, if so much of its payload is missing that the rest is read directly into
    /// its own buffer.
    fn direct(&mut self) -> Option<&mut PartialPacket> {
        self.partial.as_mut().filter(|p| p.buffer.len() - p.filled >= DIRECT_BYTES_MIN)
    }

    /// The buffer that the next read from the socket must fill. Never empty.
    pub fn space(&mut self) -> &mut [u8] {
        // `next_packet` leaves the staging buffer empty while a payload is incomplete.
        if self.direct().is_some()
            && let Some(partial) = &mut self.partial
        {
            return &mut partial.buffer[partial.filled..];
        }
        if self.start > 0 {
            self.staging.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        &mut self.staging[self.end..]
    }

    /// Records that `bytes` bytes were written to the start of [`space`](Self::space).
    pub fn filled(&mut self, bytes: usize) {
        match self.direct() {
            Some(partial) => partial.filled += bytes,
            None => self.end += bytes,
        }
    }

    /// Returns the next packet if it has been received completely.
    ///
    /// # Errors
    /// If the packet is malformed. The rest of the stream cannot be decoded.
    pub fn next_packet(&mut self) -> Result<Option<ReceivedPacket>, Malformed> {
        if self.partial.is_none() && !self.decode_head()? {
            return Ok(None);
        }
        if let Some(partial) = &mut self.partial {
            let wanted = partial.buffer.len() - partial.filled;
            let here = wanted.min(self.end - self.start);
            partial.buffer[partial.filled..partial.filled + here]
                .copy_from_slice(&self.staging[self.start..self.start + here]);
            partial.filled += here;
            self.start += here;
            if partial.filled < partial.buffer.len() {
                return Ok(None);
            }
        }
        Ok(self.partial.take().map(|PartialPacket { volume, packet, digest, buffer, .. }| {
            let digest_mismatch = digest.is_some_and(|(alg, expected)| alg.of(&buffer) != expected);
            let payload = (!buffer.is_empty()).then_some(buffer);
            ReceivedPacket { volume, packet, payload, digest_mismatch }
        }))
    }

    /// Decodes the header, body and digest of the next packet from the staging buffer. Returns false if they
    /// are incomplete.
    fn decode_head(&mut self) -> Result<bool, Malformed> {
        let staged = &self.staging[self.start..self.end];
        let Some((Header { volume, command, length }, header_len)) = Header::decode(staged)? else {
            return Ok(false);
        };
        let body_len = body_bytes(command, length, &self.agreed)?;
        let Some(body) = staged.get(header_len..header_len + body_len) else { return Ok(false) };
        let packet = Packet::decode(command, body, &self.agreed)?;
        let alg = self.integrity.filter(|_| packet.is_protected());
        let digest_len = alg.map_or(0, Digest::bytes);
        let Some(payload_len) = (length as usize - body_len).checked_sub(digest_len) else {
            let place = command.name().unwrap_or("packet");
            let expected = format!("at least the {digest_len} bytes of its digest after the body");
            return Err(Malformed::new(place, "length", length, expected));
        };
        let digest_at = header_len + body_len;
        let Some(digest) = staged.get(digest_at..digest_at + digest_len) else { return Ok(false) };
        let digest = alg.map(|alg| (alg, digest.to_vec()));
        self.start += digest_at + digest_len;
        debug_assert!(command != Command::Ping || payload_len == 0);
        self.partial =
            Some(PartialPacket { volume, packet, digest, buffer: Buffer::new(payload_len), filled: 0 });
        Ok(true)
    }
}
