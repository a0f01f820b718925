//! One NBD client connection: parses commands, queues replies, and limits the memory that both use.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

use block::Buffer;
use nbd::PAYLOAD_BYTES_MAX;
use nbd::proto::{
    CHUNK_DONE, CHUNK_ERROR, CHUNK_OFFSET_DATA, Chunk, DataChunk, ErrorChunk, NbdError, REQUEST_MAGIC,
    RequestHead, SIMPLE_REPLY_MAGIC, STRUCTURED_REPLY_MAGIC, SimpleReply, command, command_flag,
};
use rustix::io::Errno;
use units::SectorRange;
use zerocopy::big_endian::U64;
use zerocopy::{FromBytes, IntoBytes};

use super::Export;
use super::handshake::{Handshake, Step};
use super::input::Input;
use super::output::Output;
use crate::extent::{Access, BadExtent, sectors};
use crate::request::Op;

/// Maximum number of commands in flight per client. At the limit, its socket is not read.
const COMMANDS_MAX: usize = 128;

/// Maximum bytes that one client may tie up in payloads, read buffers and unsent replies.
const BYTES_MAX: usize = 16 << 20;

/// The payload of a refused WRITE is read and discarded up to this size. A larger one closes the connection.
const REFUSED_PAYLOAD_BYTES_MAX: u32 = 32 << 20;

/// Maximum number of socket reads per poll, so that one client cannot starve the others.
const READS_PER_POLL_MAX: usize = 32;

pub(super) type Cookie = [u8; 8];

/// An NBD command from a client that has been validated and is ready to be submitted to the block device.
#[derive(Debug)]
pub(super) struct Command {
    pub(super) cookie: Cookie,
    pub(super) op: Op,
    pub(super) payload: Option<Buffer>,
    /// Emulates FUA for TRIM and WRITE_ZEROES by flushing before the reply.
    pub(super) flush_after: bool,
}

#[derive(Debug)]
enum Phase {
    Handshake(Handshake),
    Transmission,
    /// No more commands are read, but those in flight are still answered.
    Closing,
}

/// A WRITE whose payload is still being received.
#[derive(Debug)]
enum PartialWrite {
    /// An accepted write, which is submitted once `buffer` is full.
    Payload { command: Command, buffer: Buffer, have: usize },
    /// A refused write, which is answered with `error` after `left` more bytes have been discarded.
    Refused { cookie: Cookie, error: NbdError, left: usize },
}

#[derive(Debug)]
pub(super) struct Connection {
    socket: UnixStream,
    phase: Phase,
    /// Whether READs are answered by structured replies.
    structured: bool,
    input: Input,
    incoming: Option<PartialWrite>,
    output: Output,
    commands: usize,
    command_bytes: usize,
}

/// The readiness events to watch a connection's socket for.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Interest {
    pub(super) readable: bool,
    pub(super) writable: bool,
}

impl Connection {
    /// Creates a connection and queues the server's greeting.
    pub(super) fn new(socket: UnixStream) -> Self {
        let (handshake, greeting) = Handshake::new();
        let mut output = Output::default();
        output.push(&greeting);
        Self {
            socket,
            phase: Phase::Handshake(handshake),
            structured: false,
            input: Input::new(),
            incoming: None,
            output,
            commands: 0,
            command_bytes: 0,
        }
    }

    fn may_read(&self) -> bool {
        let bytes = self.command_bytes + self.output.len();
        !matches!(self.phase, Phase::Closing) && self.commands < COMMANDS_MAX && bytes < BYTES_MAX
    }

    pub(super) fn interest(&self) -> Interest {
        Interest { readable: self.may_read(), writable: !self.output.is_empty() }
    }

    /// Number of this client's commands in flight.
    pub(super) fn commands(&self) -> usize {
        self.commands
    }

    /// Whether this NBD connection can be dropped: it is closing, has no command in flight, and has sent all
    /// its replies.
    pub(super) fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Closing) && self.commands == 0 && self.output.is_empty()
    }

    /// Reads commands and sends replies as far as possible without blocking.
    ///
    /// # Errors
    /// If the client has disconnected or violated the protocol. The caller must drop the connection.
    pub(super) fn advance(&mut self, export: &Export, commands: &mut Vec<Command>) -> io::Result<()> {
        self.send()?;
        self.parse_commands(export, commands)?;
        for _ in 0..READS_PER_POLL_MAX {
            if !self.may_read() {
                break;
            }
            let read = match self.phase {
                Phase::Handshake(_) => self.read_handshake(export).map(|()| true),
                _ => self.read_commands(export, commands),
            };
            match read {
                Ok(true) => {}
                Ok(false) => break,
                Err(e) if Errno::from_io_error(&e) == Some(Errno::AGAIN) => break,
                Err(e) if Errno::from_io_error(&e) == Some(Errno::INTR) => {}
                Err(e) => return Err(e),
            }
        }
        self.send()
    }

    /// Sends queued replies until the socket is full.
    ///
    /// # Errors
    /// If the client has disconnected.
    pub(super) fn send(&mut self) -> io::Result<()> {
        self.output.send(&self.socket)
    }

    fn read_handshake(&mut self, export: &Export) -> io::Result<()> {
        let Phase::Handshake(handshake) = &mut self.phase else { return Ok(()) };
        let mut bytes = [0; 512];
        let wanted = handshake.wanted().ok_or(io::ErrorKind::InvalidData)?.min(bytes.len());
        let count = rustix::io::read(&self.socket, &mut bytes[..wanted])?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut answer = Vec::new();
        let step = handshake.feed(&bytes[..count], export, &mut answer);
        self.output.push(&answer);
        match step {
            Step::More => {}
            Step::Transmission { structured } => {
                self.phase = Phase::Transmission;
                self.structured = structured;
            }
            Step::Close => self.phase = Phase::Closing,
        }
        Ok(())
    }

    /// Reads from the socket once and parses the commands. Returns false if no more data is expected right
    /// now.
    fn read_commands(&mut self, export: &Export, commands: &mut Vec<Command>) -> io::Result<bool> {
        let payload = match &mut self.incoming {
            Some(PartialWrite::Payload { buffer, have, .. }) => &mut buffer[*have..],
            _ => &mut [],
        };
        let (payload_bytes, may_have_more) = self.input.read(&self.socket, payload)?;
        if payload_bytes > 0 {
            self.payload_read(payload_bytes, commands);
        }
        self.parse_commands(export, commands)?;
        // After a WRITE's header, its payload is about to arrive.
        Ok(may_have_more || self.incoming.is_some())
    }

    /// Parses the buffered input, as far as the client's limits allow.
    fn parse_commands(&mut self, export: &Export, commands: &mut Vec<Command>) -> io::Result<()> {
        while self.may_read() {
            let waiting = self.input.buffered();
            match &mut self.incoming {
                None => {
                    let Ok((head, _)) = RequestHead::read_from_prefix(waiting) else { break };
                    self.input.consume(size_of::<RequestHead>());
                    self.handle_header(head, export, commands)?;
                }
                Some(_) if waiting.is_empty() => break,
                Some(PartialWrite::Payload { buffer, have, .. }) => {
                    let count = waiting.len().min(buffer.len() - *have);
                    buffer[*have..*have + count].copy_from_slice(&waiting[..count]);
                    self.input.consume(count);
                    self.payload_read(count, commands);
                }
                Some(PartialWrite::Refused { cookie, error, left }) => {
                    let count = waiting.len().min(*left);
                    let cookie = *cookie;
                    let error = *error;
                    *left -= count;
                    if *left == 0 {
                        self.incoming = None;
                        self.refuse(cookie, error);
                    }
                    self.input.consume(count);
                }
            }
        }
        Ok(())
    }

    /// Whether buffered input can be parsed now. The socket's readiness does not show this.
    pub(super) fn has_commands(&self) -> bool {
        let needed = if self.incoming.is_some() { 1 } else { size_of::<RequestHead>() };
        self.may_read() && self.input.buffered().len() >= needed
    }

    fn payload_read(&mut self, count: usize, commands: &mut Vec<Command>) {
        let Some(PartialWrite::Payload { mut command, buffer, have }) = self.incoming.take() else { return };
        let have = have + count;
        if have < buffer.len() {
            self.incoming = Some(PartialWrite::Payload { command, buffer, have });
        } else {
            command.payload = Some(buffer);
            self.submit(command, commands);
        }
    }

    fn handle_header(
        &mut self,
        head: RequestHead,
        export: &Export,
        commands: &mut Vec<Command>,
    ) -> io::Result<()> {
        if head.magic.get() != REQUEST_MAGIC {
            return Err(io::ErrorKind::InvalidData.into());
        }
        if head.command.get() == command::DISC {
            self.phase = Phase::Closing;
            return Ok(());
        }
        let is_write = head.command.get() == command::WRITE;
        let cookie = head.cookie;
        let validated = operation(&head, export);
        let payload_bytes = if is_write && validated.is_ok() { head.length.get() as usize } else { 0 };
        self.input.expect(payload_bytes, size_of::<RequestHead>());
        match validated {
            Err(_) if is_write && head.length.get() > REFUSED_PAYLOAD_BYTES_MAX => {
                return Err(io::ErrorKind::InvalidData.into());
            }
            Err(error) if is_write && head.length.get() > 0 => {
                let left = head.length.get() as usize;
                self.incoming = Some(PartialWrite::Refused { cookie, error, left });
            }
            Err(error) if head.command.get() == command::READ => self.refuse_read(cookie, error),
            Err(error) => self.refuse(cookie, error),
            // A read-only export has nothing to flush.
            Ok((Op::Flush, _)) if export.access == Access::ReadOnly => self.done(cookie),
            Ok((op, flush_after)) => {
                let command = Command { cookie, op, payload: None, flush_after };
                if is_write {
                    let buffer = Buffer::new(payload_bytes);
                    self.incoming = Some(PartialWrite::Payload { command, buffer, have: 0 });
                } else {
                    self.submit(command, commands);
                }
            }
        }
        Ok(())
    }

    fn submit(&mut self, command: Command, commands: &mut Vec<Command>) {
        self.commands += 1;
        self.command_bytes += held_bytes(&command.op);
        commands.push(command);
    }

    /// Subtracts a completed NBD command from this connection's count of commands in flight and from the
    /// buffer memory that they hold.
    fn completed(&mut self, op: &Op) {
        self.commands -= 1;
        self.command_bytes -= held_bytes(op);
    }

    /// Queues the reply to a submitted command.
    pub(super) fn queue_reply(&mut self, cookie: Cookie, op: &Op, outcome: Result<Option<Buffer>, NbdError>) {
        self.completed(op);
        match (op, outcome) {
            (Op::Read(range), Ok(Some(data))) if data.len() as u64 >= range.bytes() => {
                self.read_done(cookie, *range, data);
            }
            (Op::Read(_), Ok(_)) => self.refuse_read(cookie, NbdError::IO),
            (Op::Read(_), Err(error)) => self.refuse_read(cookie, error),
            (_, Ok(_)) => self.done(cookie),
            (_, Err(error)) => self.refuse(cookie, error),
        }
    }

    fn read_done(&mut self, cookie: Cookie, range: SectorRange, mut data: Buffer) {
        // Reads are limited to far less than 4 GiB, so the length fits.
        let bytes = range.bytes() as usize;
        data.set_len(bytes);
        if self.structured {
            let length = ((bytes + size_of::<U64>()) as u32).into();
            let chunk = Chunk {
                magic: STRUCTURED_REPLY_MAGIC.into(),
                flags: CHUNK_DONE.into(),
                kind: CHUNK_OFFSET_DATA.into(),
                cookie,
                length,
            };
            self.output.push(DataChunk { chunk, offset: range.byte_offset().into() }.as_bytes());
        } else {
            self.done(cookie);
        }
        self.output.push_data(data);
    }

    fn done(&mut self, cookie: Cookie) {
        self.refuse(cookie, NbdError(0));
    }

    fn refuse(&mut self, cookie: Cookie, error: NbdError) {
        let reply = SimpleReply { magic: SIMPLE_REPLY_MAGIC.into(), error: error.0.into(), cookie };
        self.output.push(reply.as_bytes());
    }

    /// Queues the error reply to a READ. Once structured replies are negotiated, the protocol requires one
    /// here.
    fn refuse_read(&mut self, cookie: Cookie, error: NbdError) {
        if !self.structured {
            return self.refuse(cookie, error);
        }
        let length = ((size_of::<ErrorChunk>() - size_of::<Chunk>()) as u32).into();
        let chunk = Chunk {
            magic: STRUCTURED_REPLY_MAGIC.into(),
            flags: CHUNK_DONE.into(),
            kind: CHUNK_ERROR.into(),
            cookie,
            length,
        };
        let error = ErrorChunk { chunk, error: error.0.into(), message_length: 0.into() };
        self.output.push(error.as_bytes());
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// The buffer memory that a command occupies until it is answered.
fn held_bytes(op: &Op) -> usize {
    match op {
        Op::Read(range) | Op::Write { range, .. } => range.bytes() as usize,
        Op::Flush | Op::Discard(_) | Op::WriteZeroes { .. } => 0,
    }
}

/// Validates a command. Returns the device operation and whether a flush must follow it, or the error to
/// reply with.
fn operation(head: &RequestHead, export: &Export) -> Result<(Op, bool), NbdError> {
    let kind = head.command.get();
    let flags = head.flags.get();
    let known = match kind {
        command::READ => command_flag::DF | command_flag::FUA,
        command::WRITE | command::TRIM | command::FLUSH => command_flag::FUA,
        command::WRITE_ZEROES => command_flag::FUA | command_flag::NO_HOLE,
        _ => return Err(NbdError::INVAL),
    };
    if flags & !known != 0 {
        return Err(NbdError::INVAL);
    }
    if kind == command::FLUSH {
        return Ok((Op::Flush, false));
    }
    if kind != command::READ && export.access == Access::ReadOnly {
        return Err(NbdError::PERM);
    }
    if kind == command::TRIM && !export.discards {
        return Err(NbdError::NOTSUP);
    }
    let range =
        sectors(head.offset.get(), u64::from(head.length.get()), export.size_bytes).map_err(|bad| {
            // The protocol prescribes `ENOSPC` for a write beyond the end.
            let beyond = if kind == command::READ { NbdError::INVAL } else { NbdError::NOSPC };
            if bad == BadExtent::OutOfRange { beyond } else { NbdError::INVAL }
        })?;
    let fua = flags & command_flag::FUA != 0;
    let (op, flush_after) = match kind {
        command::READ => (Op::Read(range), false),
        command::WRITE => (Op::Write { range, fua }, false),
        command::TRIM => (Op::Discard(range), fua),
        _ => (Op::WriteZeroes { range, may_unmap: flags & command_flag::NO_HOLE == 0 }, fua),
    };
    if matches!(kind, command::READ | command::WRITE) && head.length.get() > PAYLOAD_BYTES_MAX {
        return Err(NbdError::INVAL);
    }
    Ok((op, flush_after))
}
