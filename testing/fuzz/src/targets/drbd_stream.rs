//! Fuzzes the reassembly of DRBD packets from a socket. Three bytes select protocol, integrity digest and
//! fragment sizes; the stream follows.

use drbd_format::auth::Digest;
use drbd_format::wire::{Agreed, PAYLOAD_BYTES_MAX};
use drbd_node::{PacketDecoder, ReceivedPacket};

/// The packets decoded from a stream, and whether decoding ended in an error. The error's details may depend
/// on fragmentation.
type Read = (Vec<ReceivedPacket>, bool);

/// Fuzz target: checks that a DRBD byte stream decodes to the same packets whether it arrives whole or in
/// fragments.
pub fn run(input: &[u8]) {
    let Some((&[choice, digest, cut], stream)) = input.split_first_chunk() else { return };
    let agreed = Agreed { protocol: 86 + u32::from(choice % 16), features: u32::from(choice >> 4) };
    let integrity = Digest::ALL.get(usize::from(digest)).copied();
    let whole = read(stream, agreed, integrity, |_| stream.len());
    let pieces = read(stream, agreed, integrity, |turn| 1 + (usize::from(cut) * turn) % 61);
    assert_eq!(format!("{pieces:?}"), format!("{whole:?}"));
}

fn read(stream: &[u8], agreed: Agreed, integrity: Option<Digest>, piece: impl Fn(usize) -> usize) -> Read {
    let mut incoming = PacketDecoder::new(agreed);
    incoming.integrity = integrity;
    let mut packets = Vec::new();
    let mut rest = stream;
    let mut turn = 0;
    while !rest.is_empty() {
        turn += 1;
        let space = incoming.space();
        let bytes = piece(turn).min(rest.len()).min(space.len());
        assert!(bytes > 0, "no space for the next bytes");
        space[..bytes].copy_from_slice(&rest[..bytes]);
        incoming.filled(bytes);
        rest = &rest[bytes..];
        loop {
            match incoming.next_packet() {
                Ok(Some(received)) => {
                    let payload = received.payload.as_ref().map_or(0, |payload| payload.len());
                    assert!(payload <= PAYLOAD_BYTES_MAX, "{payload} bytes in one packet");
                    packets.push(received);
                }
                Ok(None) => break,
                Err(_) => return (packets, true),
            }
        }
    }
    (packets, false)
}
