//! A connected socket that never blocks, with or without TLS.

use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice, PipeReader, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::OnceLock;

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, Shutdown};
use rustix::pipe::{SpliceFlags, splice};
use tls::Session;

/// The most ciphertext that one system call moves. It should still be in the processor's cache when it is used.
const TLS_BATCH_BYTES: usize = 256 << 10;

/// The largest TLS record, none of which can be decrypted until all of it has arrived.
const TLS_RECORD_BYTES: usize = 17 << 10;

thread_local! {
    static CIPHERTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; TLS_BATCH_BYTES]);
}

/// How much of a socket's input one read has taken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Progress {
    /// There was none.
    Nothing,
    /// All that had arrived.
    All,
    /// More may be waiting.
    Part,
}

/// A stream socket for [`crate::Inbox`] and [`crate::Outbox`]. One thread may receive while another sends.
#[derive(Debug)]
pub struct Socket {
    descriptor: OwnedFd,
    session: OnceLock<Box<Mutex<Session>>>,
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }
}

impl Socket {
    pub(crate) fn new(descriptor: OwnedFd, session: Option<Session>) -> Self {
        Self {
            descriptor,
            session: session.map(|session| OnceLock::from(Box::new(Mutex::new(session)))).unwrap_or_default(),
        }
    }

    /// Passes all further bytes through `session`. Returns false if the socket already has one.
    pub(crate) fn start_tls(&self, session: Session) -> bool {
        self.session.set(Box::new(Mutex::new(session))).is_ok()
    }

    /// Continues a blocking connection. The inbox holds what was received on it but not read.
    ///
    /// # Errors
    /// If no descriptor is left.
    pub fn from_stream(stream: tls::Stream) -> io::Result<(Self, crate::Inbox)> {
        let (socket, session, unread) = stream.into_parts()?;
        Ok((Self::new(socket.into(), session), crate::Inbox::holding(unread)))
    }

    /// The common name in the peer's verified certificate. `None` without TLS.
    pub fn peer_name(&self) -> Option<String> {
        self.session.get()?.lock().peer_name()
    }

    pub fn channel_binding(&self) -> Option<tls::ChannelBinding> {
        self.session.get()?.lock().channel_binding()
    }

    pub fn is_encrypted(&self) -> bool {
        self.session.get().is_some()
    }

    /// Ends the connection in both directions.
    pub fn shutdown(&self) {
        if let Some(mut session) =
            self.session.get().map(|session| session.lock()).filter(|session| !session.is_handshaking())
        {
            session.close();
            let _ = session.send(&mut Wire(self.as_fd()));
        }
        let _ = rustix::net::shutdown(self, Shutdown::Both);
    }

    /// Sends a TLS alert outside any session, if the socket takes it. The connection is about to be closed.
    pub(crate) fn send_alert(&self, alert: &[u8]) {
        let _ = Wire(self.as_fd()).write(alert);
    }

    /// Reads once, and appends about `wanted` bytes at most to `bytes`.
    pub(crate) fn receive(&self, bytes: &mut Vec<u8>, wanted: usize) -> io::Result<Progress> {
        let Some(session) = self.session.get() else {
            bytes.reserve(wanted);
            let read =
                rustix::net::recv(self, &mut bytes.spare_capacity_mut()[..wanted], RecvFlags::DONTWAIT);
            let (length, progress) = interpret(read.map(|((filled, _), _)| filled.len()), wanted)?;
            // SAFETY: the kernel has initialized `length` bytes of the spare capacity.
            unsafe { bytes.set_len(bytes.len() + length) };
            return Ok(progress);
        };
        if wanted > TLS_RECORD_BYTES {
            // Growing the buffer later would copy it. A read also completes the TLS record that the last one began.
            bytes.reserve(wanted + 2 * TLS_RECORD_BYTES);
        }
        CIPHERTEXT.with_borrow_mut(|ciphertext| {
            let room = (wanted + TLS_RECORD_BYTES).min(TLS_BATCH_BYTES);
            let read = rustix::net::recv(self, &mut ciphertext[..room], RecvFlags::DONTWAIT);
            let (length, progress) = interpret(read.map(|(length, _)| length), room)?;
            self.decrypt(&mut session.lock(), &ciphertext[..length], bytes).map(|()| progress)
        })
    }

    fn decrypt(&self, session: &mut Session, ciphertext: &[u8], bytes: &mut Vec<u8>) -> io::Result<()> {
        let was_handshaking = session.is_handshaking();
        let decrypted = session.decrypt(ciphertext, bytes);
        if matches!(decrypted, Err(tls::Error::PeerInClear)) {
            self.send_alert(&Session::MISMATCH_ALERT);
        } else if was_handshaking || decrypted.is_err() {
            // A failure to send also fails the next read.
            let _ = session.send(&mut Wire(self.as_fd()));
        }
        Ok(decrypted?)
    }

    /// Sends as much from a pipe as the socket takes, in clear text. The descriptor must have `O_NONBLOCK`.
    pub(crate) fn splice(&self, pipe: &PipeReader, length: usize) -> io::Result<usize> {
        Ok(unless_full(
            splice(pipe, None, self, None, length, SpliceFlags::NONBLOCK).map_err(io::Error::from),
        )?
        .unwrap_or(0))
    }

    /// Sends as much of `parts` as the socket takes. Returns that length, and whether some of it still waits as
    /// ciphertext, which the next call sends first.
    pub(crate) fn send<const N: usize>(&self, parts: [&[u8]; N]) -> io::Result<(usize, bool)> {
        let mut wire = Wire(self.as_fd());
        let Some(session) = self.session.get() else {
            return Ok((unless_full(wire.write_vectored(&parts.map(IoSlice::new)))?.unwrap_or(0), false));
        };
        let mut rest: [&[u8]; N] = parts;
        let mut taken: usize = 0;
        loop {
            // Locking for each batch lets the receiving thread take turns.
            let mut session = session.lock();
            if unless_full(session.send(&mut wire))?.is_none() {
                return Ok((taken, true));
            }
            let mut room = TLS_BATCH_BYTES;
            let batch = rest.each_mut().map(|part| {
                let (now, later) = part.split_at(part.len().min(room));
                *part = later;
                room -= now.len();
                IoSlice::new(now)
            });
            if room == TLS_BATCH_BYTES {
                return Ok((taken, false));
            }
            session.encrypt(&batch)?;
            taken += TLS_BATCH_BYTES - room;
        }
    }
}

/// The length and meaning of the result of a read into `room` bytes.
fn interpret(read: Result<usize, Errno>, room: usize) -> io::Result<(usize, Progress)> {
    match read {
        Ok(0) => Err(io::Error::new(ErrorKind::UnexpectedEof, "the other side has closed the connection")),
        Ok(length) => Ok((length, if length < room { Progress::All } else { Progress::Part })),
        Err(Errno::AGAIN) => Ok((0, Progress::Nothing)),
        Err(Errno::INTR) => Ok((0, Progress::Part)),
        Err(error) => Err(error.into()),
    }
}

/// Turns the error of a full socket into `None`.
fn unless_full<T>(sent: io::Result<T>) -> io::Result<Option<T>> {
    match sent {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        sent => sent.map(Some),
    }
}

/// Writes to a socket without blocking, and without SIGPIPE.
struct Wire<'a>(BorrowedFd<'a>);

impl Write for Wire<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        Ok(rustix::net::sendmsg(self.0, parts, &mut SendAncillaryBuffer::default(), flags)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
