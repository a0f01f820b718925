//! The `IPaddr2` agent: a floating IP address that is on one node at a time.

use std::net::{IpAddr, Ipv4Addr};
use std::thread::sleep;
use std::time::Duration;

use super::{Agent, AgentError, parameter, tool};

/// The number of gratuitous ARP packets, because a neighbour may miss the first.
const ANNOUNCEMENTS: u32 = 3;
const ANNOUNCEMENT_PAUSE: Duration = Duration::from_millis(50);

pub const AGENT: Agent = Agent {
    name: "IPaddr2",
    description: "A floating IP address",
    parameters: &[
        ("ip", true, "The IPv4 or IPv6 address"),
        ("cidr_netmask", false, "The prefix length (default: that of the interface's own address)"),
        ("nic", false, "The network interface (default: the one on the address's network)"),
    ],
    start,
    stop,
    monitor,
};

/// An address as `ip -o addr` lists it: `2: eth0    inet 10.0.0.2/24 brd …`.
struct InterfaceAddress {
    interface: String,
    address: IpAddr,
    prefix: u8,
}

fn list_addresses() -> Result<Vec<InterfaceAddress>, AgentError> {
    let read = |line: &str| {
        let mut words = line.split_whitespace().skip(1);
        let interface = words.next()?.to_owned();
        let _family = words.next()?;
        let (address, prefix) = words.next()?.split_once('/')?;
        Some(InterfaceAddress { interface, address: address.parse().ok()?, prefix: prefix.parse().ok()? })
    };
    Ok(tool("ip", &["-o", "addr", "show"])?.lines().filter_map(read).collect())
}

fn configured_address() -> Result<IpAddr, AgentError> {
    let text = parameter("ip").unwrap_or_default();
    text.parse().map_err(|_| AgentError::InvalidAddress(text))
}

fn find_address() -> Result<Option<InterfaceAddress>, AgentError> {
    // Only the start reports an invalid address. A failed stop would get the node fenced, and then the next one.
    let Ok(wanted) = configured_address() else { return Ok(None) };
    Ok(list_addresses()?.into_iter().find(|listed| listed.address == wanted))
}

fn monitor() -> Result<bool, AgentError> {
    let there = find_address()?;
    // A node that hung while it had the address may have announced it again since.
    if let Some(InterfaceAddress { interface, address: IpAddr::V4(address), .. }) = &there {
        let _ = announce(interface, *address);
    }
    Ok(there.is_some())
}

/// The family and network prefix of an address, for comparing subnets.
fn network(address: IpAddr, prefix: u8) -> (bool, u128) {
    let (bits, width) = match address {
        IpAddr::V4(address) => (u32::from(address).into(), 32),
        IpAddr::V6(address) => (u128::from(address), 128),
    };
    (address.is_ipv4(), bits.checked_shr(width - u32::from(prefix).min(width)).unwrap_or_default())
}

fn start() -> Result<(), AgentError> {
    let address = configured_address()?;
    let nic = parameter("nic");
    let is_on = |other: &&InterfaceAddress| {
        nic.as_ref().map_or_else(
            || {
                network(other.address, other.prefix) == network(address, other.prefix)
                    && other.interface != "lo"
            },
            |nic| other.interface == *nic,
        )
    };
    let all = list_addresses()?;
    let same = all.iter().find(is_on);
    let interface = nic.clone().or_else(|| Some(same?.interface.clone()));
    let interface = interface.ok_or(AgentError::NoInterface(address))?;
    let prefix = match parameter("cidr_netmask") {
        Some(prefix) => prefix,
        None => same.map_or(if address.is_ipv4() { 32 } else { 128 }, |same| same.prefix).to_string(),
    };
    let full = format!("{address}/{prefix}");
    tool("ip", &["addr", "add", &full, "dev", &interface])?;
    if let IpAddr::V4(address) = address {
        for _ in 0..ANNOUNCEMENTS {
            // Not fatal: the neighbours' ARP entries expire eventually.
            if let Err(why) = announce(&interface, address) {
                eprintln!("IPaddr2: {interface}: {why}");
                break;
            }
            sleep(ANNOUNCEMENT_PAUSE);
        }
    }
    Ok(())
}

fn stop() -> Result<(), AgentError> {
    let Some(InterfaceAddress { interface, address, prefix }) = find_address()? else { return Ok(()) };
    tool("ip", &["addr", "del", &format!("{address}/{prefix}"), "dev", &interface]).map(drop)
}

/// Broadcasts a gratuitous ARP for the address (RFC 5227, section 2.3).
fn announce(interface: &str, address: Ipv4Addr) -> std::io::Result<()> {
    const BROADCAST: [u8; 6] = [0xff; 6];
    let text = std::fs::read_to_string(format!("/sys/class/net/{interface}/address"))?;
    let bytes: Vec<u8> =
        text.trim().split(':').filter_map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
    let Ok(hardware) = <[u8; 6]>::try_from(bytes) else { return Ok(()) };
    let index: i32 = std::fs::read_to_string(format!("/sys/class/net/{interface}/ifindex"))?
        .trim()
        .parse()
        .map_err(std::io::Error::other)?;
    // Hardware type Ethernet, protocol IPv4, address lengths 6 and 4, operation request.
    let mut packet = vec![0, 1, 8, 0, 6, 4, 0, 1];
    for (hardware, address) in [(hardware, address), ([0; 6], address)] {
        packet.extend(hardware);
        packet.extend(address.octets());
    }
    let protocol = (libc::ETH_P_ARP as u16).to_be();
    let mut to = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: protocol,
        sll_ifindex: index,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 6,
        sll_addr: [0; 8],
    };
    to.sll_addr[..6].copy_from_slice(&BROADCAST);
    // SAFETY: socket(2) takes no pointers.
    let socket =
        unsafe { libc::socket(libc::AF_PACKET, libc::SOCK_DGRAM | libc::SOCK_CLOEXEC, protocol.into()) };
    if socket < 0 {
        return Err(std::io::Error::last_os_error());
    }
    // SAFETY: the lengths match the packet and the address, which are only read. The socket is closed once.
    unsafe {
        let len = size_of::<libc::sockaddr_ll>() as u32;
        let sent = libc::sendto(socket, packet.as_ptr().cast(), packet.len(), 0, (&raw const to).cast(), len);
        let result = if sent < 0 { Err(std::io::Error::last_os_error()) } else { Ok(()) };
        libc::close(socket);
        result
    }
}
