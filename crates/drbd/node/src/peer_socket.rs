//! TCP sockets to the peer, with a send queue that is written in as few system calls as possible.

mod encryption;

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use drbd_engine::event::SocketOptions;
use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use self::encryption::Encryption;
use crate::driver::{BitmapPackets, Chunk};
use crate::reactor::Interest;

/// Maximum number of buffers in one writev(2).
const SEGMENTS_MAX: usize = 64;

/// How much of a bitmap one flush encodes. A fast peer would otherwise keep the thread from answering pings.
const BITMAP_PACKETS_PER_FLUSH: usize = 64;

/// Large enough that a burst of other callers does not make the kernel drop the peer's attempt.
const BACKLOG: i32 = 1024;

#[derive(Debug)]
enum Segment {
    Header(Vec<u8>),
    Data(Chunk),
    /// Packets that are encoded when all before them have been sent.
    Bitmap(Box<BitmapPackets>),
}

impl Segment {
    fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Header(bytes) => Some(bytes),
            Self::Data(chunk) => Some(chunk.bytes()),
            Self::Bitmap(_) => None,
        }
    }
}

/// A connected, non-blocking socket and its send queue.
#[derive(Debug)]
pub struct PeerSocket {
    fd: Socket,
    encryption: Option<Box<Encryption>>,
    has_received: bool,
    queue: VecDeque<Segment>,
    /// Bytes of the first queued buffer that have already been sent.
    sent: usize,
    /// The socket to the DRBD peer is to be closed as soon as all queued packets have been sent.
    pub draining: bool,
    /// The kernel's send buffer was full at the last write.
    pub full: bool,
    /// The events currently registered with epoll.
    pub watched: Interest,
    /// Whether the last notification to the engine said that sending is blocked.
    reported_blocked: bool,
    /// Whether the kernel has accepted bytes from the send queue since the engine was last notified.
    made_progress: bool,
}

impl PeerSocket {
    /// Wraps a connected, non-blocking socket.
    pub fn new(fd: OwnedFd) -> Self {
        Self {
            fd: fd.into(),
            encryption: None,
            has_received: false,
            queue: VecDeque::new(),
            sent: 0,
            draining: false,
            full: false,
            watched: Interest::READ,
            reported_blocked: false,
            made_progress: false,
        }
    }

    /// Passes all traffic through `session`. It must be called before the first flush or read.
    pub fn encrypt_with(&mut self, session: tls::Session) {
        self.encryption = Some(Box::new(Encryption::new(session)));
    }

    /// Whether decrypted bytes wait to be read. epoll does not know of them.
    pub fn has_unread(&self) -> bool {
        self.encryption.as_deref().is_some_and(Encryption::has_unread)
    }

    pub fn is_encrypted(&self) -> bool {
        self.encryption.is_some()
    }

    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    /// Queues an encoded packet and its payload, if any.
    pub fn push(&mut self, head: Vec<u8>, data: Option<Chunk>) {
        self.queue.push_back(Segment::Header(head));
        self.queue.extend(data.map(Segment::Data));
    }

    pub fn push_bitmap(&mut self, packets: BitmapPackets) {
        self.queue.push_back(Segment::Bitmap(Box::new(packets)));
    }

    /// Whether the send queue is empty.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty() && !self.encryption.as_deref().is_some_and(Encryption::has_unsent)
    }

    /// Reports what has happened to the send queue since the last call, for the DRBD state machine:
    /// `Some(true)` if sending has become blocked, or is still blocked although some bytes went out;
    /// `Some(false)` if it is no longer blocked; `None` if there is nothing new.
    pub fn take_blocked_change(&mut self) -> Option<bool> {
        let is_blocked = self.full && !self.is_empty();
        let is_change = is_blocked != self.reported_blocked || (is_blocked && self.made_progress);
        self.reported_blocked = is_blocked;
        self.made_progress = false;
        is_change.then_some(is_blocked)
    }

    /// Sends as much as the kernel accepts. Returns false if data is left and the caller must wait
    /// for writability. With `corks` (`tcp-cork`), a queue that needs several system calls is sent in full
    /// segments.
    ///
    /// # Errors
    /// If the connection is broken.
    pub fn flush(&mut self, corks: bool) -> io::Result<bool> {
        let cork = corks && self.queue.len() > SEGMENTS_MAX;
        if cork {
            rustix::net::sockopt::set_tcp_cork(&self.fd, true)?;
        }
        let sent = self.flush_queue();
        if cork {
            rustix::net::sockopt::set_tcp_cork(&self.fd, false)?;
        }
        let is_empty = match sent {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => false,
            sent => sent?,
        };
        self.full = !is_empty;
        Ok(is_empty)
    }

    fn flush_queue(&mut self) -> io::Result<bool> {
        let mut has_encoded = false;
        while let Some(first) = self.queue.front_mut() {
            if let Segment::Bitmap(packets) = first {
                if has_encoded {
                    return Ok(false);
                }
                let encoded: Vec<Vec<u8>> = packets.by_ref().take(BITMAP_PACKETS_PER_FLUSH).collect();
                has_encoded = encoded.len() == BITMAP_PACKETS_PER_FLUSH;
                if !has_encoded {
                    self.queue.pop_front();
                }
                encoded.into_iter().rev().for_each(|packet| self.queue.push_front(Segment::Header(packet)));
                continue;
            }
            let mut skip: usize = self.sent;
            let mut count: usize = 0;
            let mut slices = [IoSlice::new(&[]); SEGMENTS_MAX];
            for (slot, bytes) in slices.iter_mut().zip(self.queue.iter().map_while(Segment::bytes)) {
                *slot = IoSlice::new(&bytes[std::mem::take(&mut skip)..]);
                count += 1;
            }
            let written = match &mut self.encryption {
                Some(encryption) => encryption.write(&self.fd, &slices[..count])?,
                None => rustix::io::retry_on_intr(|| rustix::io::writev(&self.fd, &slices[..count]))?,
            };
            self.advance(written);
        }
        self.encryption.iter_mut().try_for_each(|encryption| encryption.flush(&self.fd))?;
        Ok(true)
    }

    fn advance(&mut self, mut written: usize) {
        self.made_progress |= written > 0;
        while let Some(first) = self.queue.front().and_then(Segment::bytes) {
            let left = first.len() - self.sent;
            if written < left {
                self.sent += written;
                return;
            }
            written -= left;
            self.sent = 0;
            self.queue.pop_front();
        }
    }

    /// Reads into `space`. Returns 0 if the peer has closed the connection.
    ///
    /// # Errors
    /// `WouldBlock` if no data is available; any other error means that the connection is broken.
    pub fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        if let Some(encryption) = &mut self.encryption {
            return encryption.read(&self.fd, space);
        }
        let length = rustix::io::read(&self.fd, &mut *space)?;
        if !std::mem::replace(&mut self.has_received, true) && tls::is_tls_record(&space[..length]) {
            let _ = self.fd.send(&tls::Session::MISMATCH_ALERT);
            return Err(tls::Error::PeerUsesTls.into());
        }
        Ok(length)
    }
}

fn new_socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Makes a connected socket non-blocking and sets `TCP_NODELAY`.
///
/// # Errors
/// From setsockopt(2).
pub fn prepare(socket: &Socket) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    socket.set_tcp_nodelay(true)
}

/// Applies `sndbuf-size` and `rcvbuf-size` before connecting. Like the kernel's DRBD, it overrides the system
/// limits where permitted.
fn set_buffers(socket: &Socket, options: SocketOptions) -> io::Result<()> {
    // The kernel doubles these values to allow for its own overhead.
    let send = options.send_buffer_bytes / 2;
    let receive = options.receive_buffer_bytes / 2;
    if send != 0 && rustix::net::sockopt::set_socket_send_buffer_size_force(socket, send as usize).is_err() {
        socket.set_send_buffer_size(send as usize)?;
    }
    if receive != 0
        && rustix::net::sockopt::set_socket_recv_buffer_size_force(socket, receive as usize).is_err()
    {
        socket.set_recv_buffer_size(receive as usize)?;
    }
    Ok(())
}

/// Starts a non-blocking connect from `local` to `peer`. The socket becomes writable when the attempt has
/// finished.
///
/// # Errors
/// If the attempt fails immediately.
pub fn connect(local: SocketAddr, peer: SocketAddr, options: SocketOptions) -> io::Result<Socket> {
    let socket = new_socket(peer)?;
    set_buffers(&socket, options)?;
    let mut from = local;
    from.set_port(0);
    socket.bind(&SockAddr::from(from))?;
    match socket.connect(&SockAddr::from(peer)) {
        Ok(()) => Ok(socket),
        Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => Ok(socket),
        Err(error) => Err(error),
    }
}

/// Creates a non-blocking listening socket on `local`.
///
/// # Errors
/// From bind(2) and listen(2).
pub fn listen(local: SocketAddr, options: SocketOptions) -> io::Result<Socket> {
    let socket = new_socket(local)?;
    set_buffers(&socket, options)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SockAddr::from(local))?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    use drbd_format::bitmap::Bitmap;
    use drbd_format::wire::Agreed;

    use super::*;

    #[test]
    fn a_bitmap_is_encoded_as_it_is_sent_and_keeps_its_place() {
        let (near, mut far) = UnixStream::pair().unwrap();
        [&near, &far].iter().for_each(|end| end.set_nonblocking(true).unwrap());
        let packets = || BitmapPackets::new(0, Bitmap::new(16 << 20), Agreed::NOTHING, false);
        let mut socket = PeerSocket::new(near.into());
        let mut received = Vec::new();
        socket.push(vec![1], None);
        socket.push_bitmap(packets());
        socket.push(vec![2], None);
        while !socket.is_empty() {
            socket.flush(false).unwrap();
            assert!(socket.queue.len() <= BITMAP_PACKETS_PER_FLUSH + 2);
            assert_eq!(far.read_to_end(&mut received).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        }
        assert!([1].into_iter().chain(packets().flatten()).chain([2]).eq(received));
    }

    #[test]
    fn buffers_have_the_sizes_of_the_options() {
        let options = SocketOptions {
            send_buffer_bytes: 128 << 10,
            receive_buffer_bytes: 64 << 10,
            connect_timeout_s: 1,
        };
        let listener = listen(SocketAddr::from(([127, 0, 0, 1], 0)), options).unwrap();
        let address = listener.local_addr().unwrap().as_socket().unwrap();
        let connected = connect(SocketAddr::from(([127, 0, 0, 1], 0)), address, options).unwrap();
        for socket in [listener, connected] {
            assert_eq!(socket.send_buffer_size().unwrap(), 128 << 10);
            assert_eq!(socket.recv_buffer_size().unwrap(), 64 << 10);
        }
    }
}
