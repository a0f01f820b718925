//! Looks up bricks' TCP ports in `glusterd`'s port mapper.

use std::io;
use std::sync::OnceLock;

use gluster_format::handshake::{DumpReply, PortByBrick, PortByBrickReply};
use gluster_format::program::{DUMP, FOP, PORTMAP, Portmap};
use gluster_format::xdr::{Reader, Xdr};
use gluster_mount_options::Family;
use gluster_rpc::client::{call, protocol_error};
use parking_lot::Mutex;
use shared_memory::Table;
use xxhash_rust::xxh64::xxh64;

use crate::management::PORT;
use crate::tcp::{MANAGEMENT_TLS_ADVICE, connect_glusterd, with_tls_advice};

/// The last known brick ports, which survive a restart of the daemon. A record is a hash of the brick's name,
/// and its port.
pub static BRICK_PORTS: OnceLock<Mutex<Table<2>>> = OnceLock::new();

/// Asks the `glusterd` on `host` for a brick's port. Bricks outlive `glusterd`, so if it is down a mount uses
/// the last known port.
///
/// # Errors
/// If `glusterd` is unreachable and no port is known, or the brick is not running.
pub fn brick_port(host: &str, path: &str, family: Option<Family>) -> io::Result<u16> {
    let queried = ask_port_map(host, path, family);
    let Some(mut ports) = BRICK_PORTS.get().map(Mutex::lock) else { return queried };
    let brick = xxh64(format!("{host}:{path}").as_bytes(), 0).max(1);
    let known = ports.iter().find(|(_, record)| record[0] == brick);
    match (&queried, known) {
        (Ok(port), Some((slot, _))) => ports.set(slot, 1, (*port).into()),
        (Ok(port), None) => _ = ports.insert([brick, (*port).into()]),
        (Err(why), Some((_, [_, port]))) if why.kind() == io::ErrorKind::ConnectionRefused => {
            return Ok(port as u16);
        }
        (Err(_), _) => {}
    }
    queried
}

/// Whether a brick listens on `glusterd`'s port, as one that was started by hand may.
fn is_brick(host: &str, family: Option<Family>) -> bool {
    // The argument is a `gfs_id`, which the reply echoes.
    let ask = |mut stream| call(&mut stream, 1, (DUMP.0, DUMP.1, 1), &[0; 8]);
    connect_glusterd(host, PORT, family).and_then(ask).is_ok_and(|answer| {
        DumpReply::read(&mut Reader::new(&answer))
            .is_ok_and(|reply| reply.programs.iter().any(|program| program.number == u64::from(FOP.0)))
    })
}

fn ask_port_map(host: &str, path: &str, family: Option<Family>) -> io::Result<u16> {
    match query(connect_glusterd(host, PORT, family)?, host, path) {
        Err(why) if why.kind() == io::ErrorKind::InvalidData && is_brick(host, family) => Ok(PORT),
        port => port,
    }
}

/// Asks the `glusterd` at the other end of `stream` for a brick's port.
///
/// # Errors
/// If it does not answer, or the brick is not running.
pub fn query(mut stream: tls::Stream, host: &str, path: &str) -> io::Result<u16> {
    let mut arguments = Vec::new();
    PortByBrick { brick: path.as_bytes().into() }.write(&mut arguments);
    let procedure = (PORTMAP.0, PORTMAP.1, Portmap::PortByBrick as u32);
    let answer =
        with_tls_advice(&mut stream, MANAGEMENT_TLS_ADVICE, |stream| call(stream, 1, procedure, &arguments))?;
    let reply = PortByBrickReply::read(&mut Reader::new(&answer)).map_err(protocol_error)?;
    let port = u16::try_from(reply.port).ok().filter(|port| reply.result >= 0 && *port != 0);
    port.ok_or_else(|| {
        io::Error::new(io::ErrorKind::NotConnected, format!("the brick {host}:{path} does not run"))
    })
}
