//! Every captured record must decode, and encode back to the same bytes.

use std::collections::BTreeMap;

use gluster_format::dict::Dict;
use gluster_format::fop::{
    Attributes, Checksum, Created, Entry, EntryPlus, Linked, Listing, LockRange, OpenedFd, PrePost,
    ReadReply, Renamed, Reply, Request, SeekOffset, StatFs, Target, Values,
};
use gluster_format::handshake::{
    Done, DumpReply, DumpRequest, GetSpec, GetSpecReply, PortByBrick, PortByBrickReply, SetVolume,
    SetVolumeReply, SignIn, SignedReply,
};
use gluster_format::management::{CliReply, CliRequest, Probe, ProbeReply, Versions, VersionsReply};
use gluster_format::program::{self, Fop};
use gluster_format::rpc::Message;
use gluster_format::xdr::{Reader, Xdr};

use crate::capture::{Record, records};

/// Decodes and re-encodes a `T`. Returns the new encoding and the length of the payload that followed it.
fn round_trip<'a, T: Xdr<'a>>(bytes: &'a [u8]) -> Result<(Vec<u8>, usize), String> {
    let mut from = Reader::new(bytes);
    let value = T::read(&mut from).map_err(|e| e.to_string())?;
    let mut to = Vec::new();
    value.write(&mut to);
    Ok((to, from.rest().len()))
}

fn fop(procedure: Fop, is_reply: bool, bytes: &[u8]) -> Result<(Vec<u8>, usize), String> {
    if !is_reply {
        let mut from = Reader::new(bytes);
        let request = Request::read(procedure, &mut from).map_err(|e| e.to_string())?;
        assert_eq!(request.procedure(), procedure);
        let mut to = Vec::new();
        request.write(&mut to);
        return Ok((to, from.rest().len()));
    }
    match procedure {
        Fop::Read => round_trip::<ReadReply<'_>>(bytes),
        Fop::Stat | Fop::FStat => round_trip::<Reply<'_, Attributes>>(bytes),
        Fop::MkNod | Fop::MkDir | Fop::SymLink | Fop::Link => round_trip::<Reply<'_, Linked>>(bytes),
        Fop::Create => round_trip::<Reply<'_, Created>>(bytes),
        Fop::Rename => round_trip::<Reply<'_, Renamed>>(bytes),
        Fop::ReadLink => round_trip::<Reply<'_, Target<'_>>>(bytes),
        Fop::Open | Fop::OpenDir => round_trip::<Reply<'_, OpenedFd>>(bytes),
        Fop::StatFs => round_trip::<Reply<'_, StatFs>>(bytes),
        Fop::Lk => round_trip::<Reply<'_, LockRange<'_>>>(bytes),
        Fop::GetXattr | Fop::FGetXattr | Fop::XattrOp | Fop::FXattrOp => {
            round_trip::<Reply<'_, Values<'_>>>(bytes)
        }
        Fop::RChecksum => round_trip::<Reply<'_, Checksum<'_>>>(bytes),
        Fop::Seek => round_trip::<Reply<'_, SeekOffset>>(bytes),
        Fop::ReadDir => round_trip::<Reply<'_, Listing<Entry<'_>>>>(bytes),
        Fop::ReadDirP => round_trip::<Reply<'_, Listing<EntryPlus<'_>>>>(bytes),
        Fop::Lookup
        | Fop::Unlink
        | Fop::RmDir
        | Fop::Truncate
        | Fop::FTruncate
        | Fop::Write
        | Fop::Fsync
        | Fop::SetAttr
        | Fop::FSetAttr
        | Fop::Fallocate
        | Fop::Discard
        | Fop::ZeroFill => round_trip::<Reply<'_, PrePost>>(bytes),
        _ => round_trip::<Reply<'_, ()>>(bytes),
    }
}

fn rewritten(record: &Record) -> Option<Result<(Vec<u8>, usize), String>> {
    let bytes = &record.bytes[record.body..];
    let (program, version, procedure) = record.procedure;
    Some(match ((program, version), procedure, record.is_reply) {
        (program::FOP, _, is_reply) => fop(Fop::of(procedure)?, is_reply, bytes),
        (program::DUMP, 1, false) => round_trip::<DumpRequest>(bytes),
        (program::DUMP, 1, true) => round_trip::<DumpReply<'_>>(bytes),
        (program::DUMP, 2, true) => round_trip::<Done<'_>>(bytes),
        (program::HANDSHAKE, 1, false) => round_trip::<SetVolume<'_>>(bytes),
        (program::HANDSHAKE, 1, true) => round_trip::<SetVolumeReply<'_>>(bytes),
        (program::HANDSHAKE, 2, false) => round_trip::<GetSpec<'_>>(bytes),
        (program::HANDSHAKE, 2, true) => round_trip::<GetSpecReply<'_>>(bytes),
        (program::PORTMAP, 1, false) => round_trip::<PortByBrick<'_>>(bytes),
        (program::PORTMAP, 1, true) => round_trip::<PortByBrickReply>(bytes),
        (program::PORTMAP, 4, false) => round_trip::<SignIn<'_>>(bytes),
        (program::PORTMAP, 4, true) => round_trip::<SignedReply>(bytes),
        (program::CLI, 3, _) => return None,
        (program::CLI, _, false) => round_trip::<CliRequest<'_>>(bytes),
        (program::CLI, _, true) => round_trip::<CliReply<'_>>(bytes),
        (program::MANAGEMENT_HANDSHAKE, 1, false) => round_trip::<Versions<'_>>(bytes),
        (program::MANAGEMENT_HANDSHAKE, 1, true) => round_trip::<VersionsReply<'_>>(bytes),
        (program::FRIEND, 1, false) => round_trip::<Probe<'_>>(bytes),
        (program::FRIEND, 1, true) => round_trip::<ProbeReply<'_>>(bytes),
        _ => return None,
    })
}

#[test]
fn every_record_round_trips() {
    let mut counts: BTreeMap<_, u32> = BTreeMap::new();
    for record in records() {
        let Some(outcome) = rewritten(&record) else { continue };
        let place = format!("{} {:?} reply: {}", record.place, record.procedure, record.is_reply);
        let (bytes, payload) = outcome.unwrap_or_else(|e| panic!("{place}: {e}"));
        let original = &record.bytes[record.body..];
        assert!(bytes == original[..original.len() - payload], "{place}:\n{original:02x?}\n{bytes:02x?}");
        let carries = matches!(
            (record.procedure, record.is_reply),
            ((1_298_437, _, 12), true) | ((1_298_437, _, 13), false)
        );
        assert!(payload == 0 || carries, "{place}: {payload} bytes are left");
        *counts.entry((record.procedure, record.is_reply)).or_default() += 1;
    }
    let total: u32 = counts.values().sum();
    assert!(total > 7000 && counts.len() > 80, "{total} records of {} kinds", counts.len());
}

#[test]
fn call_headers_round_trip() {
    for record in records().iter().filter(|record| !record.is_reply) {
        let message = Message::read(&mut Reader::new(&record.bytes)).expect("read before");
        let Message::Call(call) = message else { panic!("{} is a call", record.place) };
        let mut to = Vec::new();
        call.write(&mut to);
        assert_eq!(to, record.bytes[..record.body], "{}: {call:?}", record.place);
    }
}

#[test]
fn serialized_dictionaries_round_trip() {
    let setvolumes =
        records().into_iter().filter(|r| (r.procedure.0, r.procedure.2) == (program::HANDSHAKE.0, 1));
    let mut seen = 0;
    for record in setvolumes.filter(|record| !record.is_reply) {
        let request = SetVolume::read(&mut Reader::new(&record.bytes[record.body..])).expect("read before");
        let dict = Dict::deserialize(&request.dict).expect("a dictionary");
        assert_eq!(dict.serialize(), *request.dict, "{}", record.place);
        assert!(dict.text("remote-subvolume").is_some(), "{dict:?}");
        seen += 1;
    }
    assert!(seen >= 4, "{seen}");
}
