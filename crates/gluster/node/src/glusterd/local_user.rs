//! Finds the local user at the other end of a TCP connection. TCP has no `SO_PEERCRED`, but proc_net(5) lists
//! every socket.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;

/// The code of an established TCP connection in /proc/net/tcp. Sockets in other states are not trusted,
/// because after close(2) the kernel lists any user's socket as root's.
const ESTABLISHED: &str = "01";

/// How many times the kernel's list of TCP sockets is searched. The list is not read atomically, and can skip
/// a socket while others open and close.
const ATTEMPTS: usize = 3;

/// The uid that owns the socket at `peer` that is connected to `socket`. `None` if it is not in this network
/// namespace.
pub fn peer_uid(socket: impl AsFd, peer: SocketAddr) -> Option<u32> {
    let own = SocketAddr::try_from(rustix::net::getsockname(socket).ok()?).ok()?;
    let ends = [peer, own].map(|end| (end.ip().to_canonical(), end.port()));
    let owner = |line: String| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, remote, ESTABLISHED, _, _, _, uid, ..]
            if [endpoint(local)?, endpoint(remote)?] == ends =>
        {
            uid.parse().ok()
        }
        _ => None,
    };
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].repeat(ATTEMPTS);
    tables.iter().find_map(|table| {
        BufReader::new(File::open(table).ok()?).lines().map_while(Result::ok).find_map(owner)
    })
}

/// Parses `ADDRESS:PORT` in hexadecimal, with the address as 32-bit words in native byte order.
fn endpoint(text: &str) -> Option<(IpAddr, u16)> {
    let (address, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for at in (0..address.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some((address.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_caller_is_known_until_it_closes() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let caller = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (socket, peer) = listener.accept().unwrap();
        assert_eq!(super::peer_uid(&socket, peer), Some(rustix::process::geteuid().as_raw()));
        drop(caller);
        assert_eq!(super::peer_uid(&socket, peer), None);
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn ipv6_and_mapped_addresses_are_read() {
        for (text, address) in [
            ("000000FD000000000000000003000000:5DC7", "fd00::3"),
            ("0000000000000000FFFF00000100007F:5DC7", "127.0.0.1"),
        ] {
            assert_eq!(super::endpoint(text), Some((address.parse().unwrap(), 24007)));
        }
    }
}
