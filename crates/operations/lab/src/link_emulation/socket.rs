//! A packet socket on one interface of the fabric, for the link relay.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

/// The size of the `struct virtio_net_hdr` before each frame. It carries checksum offload information, so
/// frames with unfilled checksums can be forwarded.
pub const HEADER_BYTES: usize = 10;

/// The longest frame, including its headers. Segmentation offload produces up to 64 KiB of payload.
const FRAME_BYTES_MAX: usize = (64 << 10) + 256;

/// The size of the packet socket's receive buffer, which holds frames while the link emulation process is not
/// scheduled.
const RECEIVE_BUFFER_BYTES: libc::c_int = 8 << 20;

/// A non-blocking packet socket that receives from and sends to one interface.
#[derive(Debug)]
pub struct PacketSocket {
    socket: OwnedFd,
    index: u32,
}

/// Returns the ifindex of an interface in this thread's network namespace, if it exists.
pub fn index_of(name: &str) -> Option<u32> {
    let name = CString::new(name).ok()?;
    // SAFETY: the string ends with NUL and lives through the call.
    Some(unsafe { libc::if_nametoindex(name.as_ptr()) }).filter(|&index| index != 0)
}

impl PacketSocket {
    /// Opens a socket on the interface with this ifindex.
    pub fn open(index: u32) -> io::Result<Self> {
        let flags = libc::SOCK_RAW | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
        // SAFETY: no pointers; the result is checked before use. With protocol 0 the socket receives nothing
        // until it is bound.
        let raw = unsafe { libc::socket(libc::AF_PACKET, flags, 0) };
        if raw < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor was just created and has no other owner.
        let socket = unsafe { OwnedFd::from_raw_fd(raw) };
        set_option(&socket, libc::SOL_SOCKET, libc::SO_RCVBUFFORCE, RECEIVE_BUFFER_BYTES)?;
        set_option(&socket, libc::SOL_PACKET, libc::PACKET_VNET_HDR, 1)?;
        set_option(&socket, libc::SOL_PACKET, libc::PACKET_IGNORE_OUTGOING, 1)?;
        // SAFETY: all-zero bytes are a valid value of this C structure.
        let mut address = unsafe { std::mem::zeroed::<libc::sockaddr_ll>() };
        address.sll_family = libc::AF_PACKET as u16;
        address.sll_protocol = (libc::ETH_P_ALL as u16).to_be();
        address.sll_ifindex = index as libc::c_int;
        let length = size_of::<libc::sockaddr_ll>() as libc::socklen_t;
        // SAFETY: the pointer is to a live local of the length that is given.
        if unsafe { libc::bind(raw, (&raw const address).cast(), length) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { socket, index })
    }

    /// Returns the ifindex that the socket is bound to.
    pub fn index(&self) -> u32 {
        self.index
    }

    /// Receives a frame with its virtio header. Returns `None` if none is queued or the interface is down or
    /// gone.
    pub fn receive(&self, scratch: &mut Vec<u8>) -> Option<Vec<u8>> {
        scratch.resize(FRAME_BYTES_MAX, 0);
        let flags = rustix::net::RecvFlags::DONTWAIT;
        let (_, length) = rustix::net::recv(&self.socket, scratch.as_mut_slice(), flags).ok()?;
        scratch.get(..length).filter(|frame| frame.len() > HEADER_BYTES).map(<[u8]>::to_vec)
    }

    /// Sends a frame with its virtio header. If the interface cannot accept it now, it is dropped, as on a
    /// congested NIC.
    pub fn send(&self, frame: &[u8]) {
        let _ = rustix::net::send(&self.socket, frame, rustix::net::SendFlags::DONTWAIT);
    }
}

impl AsFd for PacketSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn set_option(
    socket: &OwnedFd,
    level: libc::c_int,
    option: libc::c_int,
    value: libc::c_int,
) -> io::Result<()> {
    let length = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: the pointer is to a live local of the length that is given.
    let done =
        unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const value).cast(), length) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
