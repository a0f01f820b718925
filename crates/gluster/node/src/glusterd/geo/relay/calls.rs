//! Passes a primary's calls to a brick, and keeps out those that could reach another volume.
//!
//! With `cluster.brick-multiplex`, one port serves the bricks of several volumes, and SETVOLUME selects among them.

use std::io::{self, Read, Write};

use gluster_format::dict::Dict;
use gluster_format::handshake::SetVolume;
use gluster_format::program::{DUMP, FOP, HANDSHAKE, Handshake};
use gluster_format::record::{self, MARK_BYTES};
use gluster_format::rpc::Message;
use gluster_format::xdr::{Reader, Xdr};
use gluster_rpc::client::protocol_error;

/// How much of a call is read before any of it is passed on. A SETVOLUME must fit.
const HEAD_BYTES_MAX: usize = 32 << 10;

/// Copies calls until a stream ends, or a call is not for the brick with the directory `path`.
pub fn pass(from: &mut impl Read, to: &mut impl Write, path: &str) -> io::Result<()> {
    let mut head = Vec::new();
    loop {
        let mut mark = [0; MARK_BYTES];
        from.read_exact(&mut mark)?;
        let (length, is_last) = record::decode_mark(mark, 0).map_err(protocol_error)?;
        if !is_last {
            return Err(protocol_error("a call has several fragments"));
        }
        let head_bytes = length.min(HEAD_BYTES_MAX);
        head.resize(MARK_BYTES + head_bytes, 0);
        head[..MARK_BYTES].copy_from_slice(&mark);
        from.read_exact(&mut head[MARK_BYTES..])?;
        check(&head[MARK_BYTES..], path)?;
        to.write_all(&head)?;
        io::copy(&mut from.by_ref().take((length - head_bytes) as u64), to)?;
    }
}

fn check(head: &[u8], path: &str) -> io::Result<()> {
    let mut from = Reader::new(head);
    let Message::Call(call) = Message::read(&mut from).map_err(protocol_error)? else {
        return Err(protocol_error("a client has sent a reply"));
    };
    let (program, version, procedure) = call.procedure;
    match (program, version) {
        FOP | DUMP => Ok(()),
        HANDSHAKE if procedure == Handshake::SetVolume as u32 => check_set_volume(from, path),
        _ => Err(protocol_error(format!("procedure {procedure} of program {program} is not relayed"))),
    }
}

fn check_set_volume(mut from: Reader<'_>, path: &str) -> io::Result<()> {
    let request = SetVolume::read(&mut from).map_err(protocol_error)?;
    let handshake = Dict::deserialize(&request.dict).map_err(protocol_error)?;
    // Servers differ in which of two equal keys counts, and GlusterFS ends a key at its first NUL.
    let names = handshake.pairs.iter().filter(|(key, _)| key.starts_with(b"remote-subvolume"));
    if names.count() == 1 && handshake.text("remote-subvolume") == Some(path.as_bytes()) {
        Ok(())
    } else {
        Err(protocol_error(format!("SETVOLUME names another brick than {path}")))
    }
}

#[cfg(test)]
mod tests {
    use gluster_format::dict::Value;
    use gluster_format::program::BRICK;
    use gluster_format::rpc::Call;

    use super::*;

    fn call(program: (u32, u32), procedure: u32, arguments: &[u8]) -> Vec<u8> {
        let mut body = Vec::new();
        Call { xid: 1, procedure: (program.0, program.1, procedure), caller: None }.write(&mut body);
        body.extend_from_slice(arguments);
        [&record::mark(body.len())[..], &body].concat()
    }

    fn set_volume(paths: &[&str]) -> Vec<u8> {
        let mut dict = Dict::default();
        for path in paths {
            dict.push(&b"remote-subvolume"[..], Value::text(path));
        }
        let mut arguments = Vec::new();
        SetVolume { dict: dict.serialize().into() }.write(&mut arguments);
        call(HANDSHAKE, Handshake::SetVolume as u32, &arguments)
    }

    fn passed(calls: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        pass(&mut &*calls, &mut bytes, "/own").unwrap_err();
        bytes
    }

    #[test]
    fn calls_for_the_brick_pass_unchanged() {
        let write = call(FOP, 13, &vec![7; 3 * HEAD_BYTES_MAX]);
        let calls = [set_volume(&["/own"]), write, call(DUMP, 2, &[])].concat();
        assert_eq!(passed(&calls), calls);
    }

    #[test]
    fn a_call_for_another_brick_ends_the_connection() {
        let first = set_volume(&["/own"]);
        let mut fragment = set_volume(&["/own"]);
        fragment[0] = 0;
        for refused in [
            set_volume(&["/other"]),
            set_volume(&["/own", "/other"]),
            set_volume(&["/other", "/own"]),
            set_volume(&[]),
            call(HANDSHAKE, Handshake::GetSpec as u32, &[]),
            call(BRICK, 1, &[]),
            fragment,
        ] {
            assert_eq!(passed(&[&first[..], &refused, &first].concat()), first);
        }
    }
}
