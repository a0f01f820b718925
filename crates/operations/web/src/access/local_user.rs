//! The role of the user behind a loopback connection. Every local user can connect, whatever their role.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::process::Command;
use std::time::{Duration, Instant};

use control::Role;
use parking_lot::Mutex;
use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink};

const CACHE_TIME: Duration = Duration::from_secs(10);

// From sock_diag(7) and netlink(7).
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_ESTABLISHED: u8 = 1;
const REQUEST_BYTES: u32 = 72;
const STATE_OFFSET: usize = 17;
const UID_OFFSET: usize = 80;

/// By user id: whether the user has a role, and when that was looked up.
type Verdicts = BTreeMap<u32, (bool, Instant)>;

pub struct LocalUsers {
    listener: SocketAddr,
    verdicts: Mutex<Verdicts>,
}

impl LocalUsers {
    pub fn new(listener: SocketAddr) -> Self {
        Self { listener, verdicts: Mutex::default() }
    }

    pub fn check(&self, client: SocketAddr) -> Result<(), String> {
        let unknown = |why: io::Error| {
            format!(
                "The console cannot tell which user is connecting ({why}). Start it with --password-file."
            )
        };
        let uid = owner(client, self.listener).map_err(unknown)?;
        if control::is_own_user(uid) || self.has_role(uid).map_err(unknown)? {
            return Ok(());
        }
        Err(format!(
            "User {uid} lacks the view role. As root, run `usermod -aG {} USER`.",
            Role::View.group()
        ))
    }

    /// Asks id(1), which also knows the users of a directory service.
    fn has_role(&self, uid: u32) -> io::Result<bool> {
        let mut verdicts = self.verdicts.lock();
        verdicts.retain(|_, (_, at)| at.elapsed() < CACHE_TIME);
        if let Some((verdict, _)) = verdicts.get(&uid) {
            return Ok(*verdict);
        }
        let output = Command::new("id").args(["-Gnz", &format!("+{uid}")]).output()?;
        let is_member =
            |role: &Role| output.stdout.split(|byte| *byte == 0).any(|name| name == role.group().as_bytes());
        let verdict = [Role::View, Role::Operate, Role::Admin].iter().any(is_member);
        verdicts.insert(uid, (verdict, Instant::now()));
        Ok(verdict)
    }
}

/// The user who created the socket that is connected from `client` to `server`.
fn owner(client: SocketAddr, server: SocketAddr) -> io::Result<u32> {
    let padded = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let family = if client.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let request: Vec<u8> = [
        // `struct nlmsghdr`.
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8],
        // `struct inet_diag_req_v2`, for any state, interface and cookie.
        &[family.as_raw() as u8, IPPROTO_TCP, 0, 0],
        &[0xff; 4],
        &client.port().to_be_bytes(),
        &server.port().to_be_bytes(),
        &padded(client),
        &padded(server),
        &[0; 4],
        &[0xff; 8],
    ]
    .concat();
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket =
        rustix::net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, Some(netlink::SOCK_DIAG))?;
    rustix::io::write(&socket, &request)?;
    let mut reply: [u8; 512] = [0; 512];
    let length = rustix::io::read(&socket, &mut reply)?;
    // The kernel reports a closed socket as root's, and falls back to one that listens on the client's port.
    let is_found = reply[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes() && reply[STATE_OFFSET] == TCP_ESTABLISHED;
    let uid = reply.get(UID_OFFSET..length).and_then(<[u8]>::first_chunk).filter(|_| is_found);
    uid.map(|uid| u32::from_ne_bytes(*uid)).ok_or_else(|| io::Error::other("tcp_diag finds no open socket"))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn only_an_open_socket_has_an_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let client = stream.local_addr().unwrap();
        assert_eq!(super::owner(client, server).unwrap(), rustix::process::geteuid().as_raw());
        drop(stream);
        assert!(super::owner(client, server).is_err());
        assert!(super::owner(server, server).is_err());
    }
}
