//! Reads the captured kernel DLM traffic in this directory. The README there describes the file format.

use std::io::Read;

use cluster_format::NodeId;
use cluster_format::dlm::Packet;

/// The decompressed contents of the file `NAME.zst`.
pub fn unpacked(name: &str) -> Vec<u8> {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../format/tests/captures");
    let file = std::fs::File::open(format!("{directory}/{name}.zst")).expect(name);
    let mut all = Vec::new();
    ruzstd::decoding::StreamingDecoder::new(file)
        .expect("a zstd frame")
        .read_to_end(&mut all)
        .expect("complete");
    all
}

/// All packets of a capture in chronological order, as (receiver, raw bytes, decoded packet).
pub fn captured(name: &str) -> Vec<(NodeId, Vec<u8>, Packet)> {
    let all = unpacked(&format!("{name}.packets"));
    let mut rest = &all[..];
    let mut packets = Vec::new();
    while let [to, tail @ ..] = rest {
        let at = packets.len();
        let packet = Packet::decode(tail).unwrap_or_else(|e| panic!("packet {at}: {e}"));
        let (packet, length) = packet.expect("complete");
        packets.push(((*to).into(), tail[..length].to_vec(), packet));
        rest = &tail[length..];
    }
    packets
}
