//! Fuzzes the RPC records that a brick receives: the call header, its arguments, and their dictionaries.

use gluster_format::dict::Dict;
use gluster_format::fop::Request;
use gluster_format::handshake::SetVolume;
use gluster_format::lease;
use gluster_format::management::{BrickOp, CliRequest};
use gluster_format::program::{self, Fop};
use gluster_format::rpc::Message;
use gluster_format::xdr::{Reader, Xdr};

/// Fuzz target: decodes the input as a GlusterFS RPC call, and checks that an accepted call is unchanged by
/// encoding and decoding it again.
pub fn run(input: &[u8]) {
    let mut from = Reader::new(input);
    let Ok(Message::Call(call)) = Message::read(&mut from) else { return };
    let mut written = Vec::new();
    call.write(&mut written);
    assert_eq!(Message::read(&mut Reader::new(&written)), Ok(Message::Call(call.clone())));
    let (program, version, procedure) = call.procedure;
    match (program, version) {
        program::FOP => {
            let Some(procedure) = Fop::of(procedure) else { return };
            let written = |from: &mut Reader<'_>| {
                let mut written = Vec::new();
                if let Ok(request) = Request::read(procedure, from) {
                    request.write(&mut written);
                }
                written
            };
            let once = written(&mut from);
            assert_eq!(written(&mut Reader::new(&once)), once);
        }
        _ if call.procedure == lease::COMPOUND => {
            let _ = lease::Statement::take(&mut from.clone());
            let Ok(compound) = lease::Compound::read(&mut from) else { return };
            for (_, request, _) in compound.deferred.0.iter().flat_map(|deferred| deferred.unpack()) {
                assert!(request.footprint().is_none_or(|reach| reach.inodes().count() > 0));
            }
        }
        program::HANDSHAKE => dictionary(SetVolume::read(&mut from).map(|request| request.dict)),
        program::BRICK => dictionary(BrickOp::read(&mut from).map(|request| request.input)),
        _ => dictionary(CliRequest::read(&mut from).map(|request| request.dict)),
    }
}

fn dictionary(bytes: Result<std::borrow::Cow<'_, [u8]>, gluster_format::Malformed>) {
    let Ok(bytes) = bytes else { return };
    if let Ok(dict) = Dict::deserialize(&bytes) {
        assert_eq!(Dict::deserialize(&dict.serialize()), Ok(dict));
    }
}
