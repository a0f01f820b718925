//! An NBD client that presents an export as a `block::Device`.

use std::io::{self, IoSlice, Read};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
use units::SECTOR_BYTES;
use zerocopy::{FromBytes, IntoBytes};

use crate::PAYLOAD_BYTES_MAX;
use crate::proto::{
    FLAG_FIXED_NEWSTYLE, FLAG_NO_ZEROES, Greeting, INIT_MAGIC, InfoBlockSize, InfoExport, OPTION_MAGIC,
    OPTION_REPLY_MAGIC, OptionHead, OptionReply, REQUEST_MAGIC, RequestHead, SIMPLE_REPLY_MAGIC, SimpleReply,
    command, info, option, reply,
};

/// Maximum number of concurrent requests. Each uses its own connection.
const CONNECTIONS_MAX: usize = 16;

/// Maximum number of replies to `NBD_OPT_GO` that the client accepts, well above what a server needs.
const OPTION_REPLIES_MAX: usize = 16;
const OPTION_REPLY_BYTES_MAX: u32 = 16 << 10;

/// The largest TRIM request: a whole number of blocks that fits the 32-bit length field.
const DISCARD_BYTES_MAX: u64 = 1 << 30;

/// Number of attempts per NBD request. With the pause between them, they last long enough to bridge a restart
/// of the server's worker.
const ATTEMPTS_MAX: usize = 250;
const PAUSE: Duration = Duration::from_millis(20);

/// A blocking client for the default export on a Unix socket. If a connection breaks, its request is resent
/// on a new one.
#[derive(Debug)]
pub struct NbdDisk {
    path: PathBuf,
    size_bytes: AtomicU64,
    /// The alignment that the server requires of requests.
    block_bytes: u64,
    /// The pool of idle connections. `None` is a slot that connects on first use.
    connections: Mutex<Vec<Option<UnixStream>>>,
    returned: Condvar,
    /// Serializes the read-modify-write cycles of unaligned writes.
    unaligned_write_lock: Mutex<()>,
}

/// The properties of an export, as reported in the handshake.
struct ExportInfo {
    size_bytes: u64,
    block_bytes: u64,
}

fn protocol_error(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the NBD server {what}"))
}

fn read<T: FromBytes + IntoBytes>(socket: &mut UnixStream) -> io::Result<T> {
    let mut value = T::new_zeroed();
    socket.read_exact(value.as_mut_bytes())?;
    Ok(value)
}

fn send(socket: &UnixStream, mut head: &[u8], mut payload: &[u8]) -> io::Result<()> {
    while !head.is_empty() || !payload.is_empty() {
        let parts = [IoSlice::new(head), IoSlice::new(payload)];
        let sent = rustix::io::retry_on_intr(|| {
            sendmsg(socket, &parts, &mut SendAncillaryBuffer::default(), SendFlags::NOSIGNAL)
        })?;
        payload = &payload[sent.saturating_sub(head.len())..];
        head = &head[sent.min(head.len())..];
    }
    Ok(())
}

fn connect(path: &Path) -> io::Result<(UnixStream, ExportInfo)> {
    let mut socket = UnixStream::connect(path)?;
    let greeting: Greeting = read(&mut socket)?;
    if greeting.init_magic.get() != INIT_MAGIC || greeting.option_magic.get() != OPTION_MAGIC {
        return Err(protocol_error("sent an invalid greeting"));
    }
    let flags = u32::from(greeting.flags.get() & (FLAG_FIXED_NEWSTYLE | FLAG_NO_ZEROES));
    // Request the export with the empty name, and no optional information.
    let option_data = [0; 6];
    let head = OptionHead {
        magic: OPTION_MAGIC.into(),
        option: option::GO.into(),
        length: (option_data.len() as u32).into(),
    };
    send(&socket, &flags.to_be_bytes(), &[head.as_bytes(), &option_data].concat())?;
    let found = read_option_replies(&mut socket)?;
    Ok((socket, found))
}

fn read_option_replies(socket: &mut UnixStream) -> io::Result<ExportInfo> {
    let mut found = ExportInfo { size_bytes: 0, block_bytes: SECTOR_BYTES };
    for _ in 0..OPTION_REPLIES_MAX {
        let answer: OptionReply = read(socket)?;
        let length = answer.length.get();
        if answer.magic.get() != OPTION_REPLY_MAGIC || length > OPTION_REPLY_BYTES_MAX {
            return Err(protocol_error("sent an invalid option reply"));
        }
        let mut data = vec![0; length as usize];
        socket.read_exact(&mut data)?;
        match answer.kind.get() {
            reply::ACK if found.size_bytes > 0 => return Ok(found),
            reply::INFO if data.starts_with(&info::EXPORT.to_be_bytes()) => {
                let about = InfoExport::read_from_bytes(&data)
                    .map_err(|_| protocol_error("sent an invalid export size"))?;
                found.size_bytes = about.size_bytes.get();
            }
            reply::INFO if data.starts_with(&info::BLOCK_SIZE.to_be_bytes()) => {
                let about = InfoBlockSize::read_from_bytes(&data)
                    .map_err(|_| protocol_error("sent an invalid block size"))?;
                found.block_bytes = u64::from(about.minimum.get()).max(SECTOR_BYTES);
            }
            reply::INFO => {}
            _ => return Err(protocol_error("has no default export")),
        }
    }
    Err(protocol_error("sent too many option replies"))
}

/// Sends a request and waits for its reply. Returns the NBD error number, which is 0 on success.
fn exchange(socket: &mut UnixStream, head: &RequestHead, from: &[u8], into: &mut [u8]) -> io::Result<u32> {
    send(socket, head.as_bytes(), from)?;
    let answer: SimpleReply = read(socket)?;
    if answer.magic.get() != SIMPLE_REPLY_MAGIC || answer.cookie != head.cookie {
        return Err(protocol_error("sent a reply that does not match the request"));
    }
    if answer.error.get() == 0 {
        socket.read_exact(into)?;
    }
    Ok(answer.error.get())
}

/// Repeats an exchange whose connection breaks, as it does when the server's worker restarts.
fn with_retries<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut last: io::Error = io::ErrorKind::TimedOut.into();
    for _ in 0..ATTEMPTS_MAX {
        match attempt() {
            // The listening socket is gone, so retrying is pointless.
            Err(why) if matches!(why.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound) => {
                return Err(why);
            }
            Err(why) => last = why,
            done => return done,
        }
        std::thread::sleep(PAUSE);
    }
    Err(last)
}

impl NbdDisk {
    /// Connects to the NBD server at `path`. If the server is Lockstep's, all requests of its earlier,
    /// disconnected clients have completed when this returns.
    ///
    /// # Errors
    /// If no NBD server listens at `path`.
    pub fn open(path: &Path) -> io::Result<Self> {
        let (socket, ExportInfo { size_bytes, block_bytes }) = with_retries(|| connect(path))?;
        let mut connections: Vec<_> = (1..CONNECTIONS_MAX).map(|_| None).collect();
        connections.push(Some(socket));
        Ok(Self {
            path: path.to_owned(),
            size_bytes: size_bytes.into(),
            block_bytes,
            connections: Mutex::new(connections),
            returned: Condvar::new(),
            unaligned_write_lock: Mutex::new(()),
        })
    }

    fn request(
        &self,
        command: u16,
        offset: u64,
        length: u32,
        from: &[u8],
        into: &mut [u8],
    ) -> io::Result<()> {
        let head = RequestHead {
            magic: REQUEST_MAGIC.into(),
            flags: 0.into(),
            command: command.into(),
            cookie: [0; 8],
            offset: offset.into(),
            length: length.into(),
        };
        let mut connections = self.connections.lock();
        self.returned.wait_while(&mut connections, |connections| connections.is_empty());
        // Take the most recently returned slot, which is the most likely to be connected.
        let mut connection = connections.pop().flatten();
        drop(connections);
        let outcome = self.exchange_with_retries(&mut connection, &head, from, into);
        self.connections.lock().push(connection);
        self.returned.notify_one();
        outcome
    }

    fn exchange_with_retries(
        &self,
        connection: &mut Option<UnixStream>,
        head: &RequestHead,
        from: &[u8],
        into: &mut [u8],
    ) -> io::Result<()> {
        let error = with_retries(|| {
            let mut socket =
                connection.take().map_or_else(|| connect(&self.path).map(|(socket, _)| socket), Ok)?;
            let error = exchange(&mut socket, head, from, into)?;
            *connection = Some(socket);
            Ok(error)
        })?;
        if error == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(error.cast_signed())) }
    }

    /// Widens `len` bytes at `offset` to the alignment that the NBD server requires, and returns the new
    /// offset and length.
    fn blocks_around(&self, offset: u64, len: usize) -> (u64, usize) {
        let start = offset - offset % self.block_bytes;
        (start, ((offset + len as u64).next_multiple_of(self.block_bytes) - start) as usize)
    }

    fn read_blocks(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let mut at = offset;
        for part in into.chunks_mut(PAYLOAD_BYTES_MAX as usize) {
            self.request(command::READ, at, part.len() as u32, &[], part)?;
            at += part.len() as u64;
        }
        Ok(())
    }

    fn write_blocks(&self, from: &[u8], offset: u64) -> io::Result<()> {
        let mut at = offset;
        for part in from.chunks(PAYLOAD_BYTES_MAX as usize) {
            self.request(command::WRITE, at, part.len() as u32, part, &mut [])?;
            at += part.len() as u64;
        }
        Ok(())
    }
}

impl block::Device for NbdDisk {
    fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Relaxed)
    }

    fn measure(&self) -> io::Result<u64> {
        // The server reports its size only in the handshake.
        let (_, ExportInfo { size_bytes, .. }) = connect(&self.path)?;
        self.size_bytes.store(size_bytes, Relaxed);
        Ok(size_bytes)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let end = offset.checked_add(into.len() as u64).ok_or(io::ErrorKind::UnexpectedEof)?;
        if end > self.size_bytes() && end > self.measure()? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (start, len) = self.blocks_around(offset, into.len());
        if len == into.len() {
            return self.read_blocks(into, offset);
        }
        let mut blocks = vec![0; len];
        self.read_blocks(&mut blocks, start)?;
        into.copy_from_slice(&blocks[(offset - start) as usize..][..into.len()]);
        Ok(())
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        let (start, len) = self.blocks_around(offset, from.len());
        if len == from.len() {
            return self.write_blocks(from, offset);
        }
        let _guard = self.unaligned_write_lock.lock();
        let mut blocks = vec![0; len];
        let block = self.block_bytes as usize;
        self.read_blocks(&mut blocks[..block], start)?;
        if len > block {
            self.read_blocks(&mut blocks[len - block..], start + (len - block) as u64)?;
        }
        blocks[(offset - start) as usize..][..from.len()].copy_from_slice(from);
        self.write_blocks(&blocks, start)
    }

    fn flush(&self) -> io::Result<()> {
        self.request(command::FLUSH, 0, 0, &[], &mut [])
    }

    fn discard(&self, offset: u64, len: u64) -> io::Result<()> {
        let mut at = offset;
        let end = offset + len;
        while at < end {
            let here = (end - at).min(DISCARD_BYTES_MAX);
            self.request(command::TRIM, at, here as u32, &[], &mut [])?;
            at += here;
        }
        Ok(())
    }
}
