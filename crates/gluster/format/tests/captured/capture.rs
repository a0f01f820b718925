//! Reads the traffic captures in `tests/captures`. The README there describes their format.

use std::collections::HashMap;
use std::io::Read;
use std::path::Path;

use gluster_format::rpc::{Call, Message};
use gluster_format::xdr::Reader;

/// One captured RPC call or reply.
pub struct Record {
    /// The capture file and record number, for assertion messages.
    pub place: String,
    pub bytes: Vec<u8>,
    /// Program, version and procedure. For a reply, those of the matching call.
    pub procedure: (u32, u32, u32),
    pub is_reply: bool,
    /// Offset in `bytes` of the arguments or results.
    pub body: usize,
}

fn uncompressed(path: &Path) -> Vec<u8> {
    let file = std::fs::File::open(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let mut bytes = Vec::new();
    ruzstd::decoding::StreamingDecoder::new(file).expect("zstd").read_to_end(&mut bytes).expect("complete");
    bytes
}

/// Reads all RPC calls and replies from the GlusterFS traffic captures in `tests/captures`, except replies
/// whose call was sent before the capture began.
pub fn records() -> Vec<Record> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/captures");
    let entries =
        std::fs::read_dir(&directory).expect("tests/captures").map(|entry| entry.expect("readable").path());
    let mut files: Vec<_> = entries.filter(|path| path.extension().is_some_and(|e| e == "zst")).collect();
    files.sort();
    files.iter().flat_map(|path| of_file(path)).collect()
}

fn of_file(path: &Path) -> Vec<Record> {
    let bytes = uncompressed(path);
    let mut rest = &bytes[..];
    let mut all = Vec::new();
    while let [c0, c1, l0, l1, l2, l3, tail @ ..] = rest {
        let (record, after) = tail.split_at(u32::from_le_bytes([*l0, *l1, *l2, *l3]) as usize);
        all.push((u16::from_le_bytes([*c0, *c1]), record));
        rest = after;
    }
    let mut calls = HashMap::new();
    let mut parsed = Vec::new();
    for (number, (connection, record)) in all.into_iter().enumerate() {
        let mut from = Reader::new(record);
        let place = format!("{}: record {number}", path.file_name().expect("a name").display());
        let message = Message::read(&mut from).unwrap_or_else(|e| panic!("{place}: {e}"));
        if let Message::Call(Call { xid, procedure, .. }) = &message {
            calls.insert((connection, *xid), *procedure);
        }
        parsed.push((place, connection, message, record, record.len() - from.rest().len()));
    }
    let known = parsed.into_iter().filter_map(|(place, connection, message, record, body)| {
        let (procedure, is_reply) = match message {
            Message::Call(call) => (call.procedure, false),
            Message::Reply(reply) => (*calls.get(&(connection, reply.xid))?, true),
        };
        Some(Record { place, bytes: record.to_vec(), procedure, is_reply, body })
    });
    known.collect()
}
