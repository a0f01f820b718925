//! The server side of NBD's fixed newstyle negotiation, as a state machine without I/O.

use nbd::PAYLOAD_BYTES_MAX;
use nbd::proto::{
    ExportReply, FLAG_FIXED_NEWSTYLE, FLAG_NO_ZEROES, Greeting, INIT_MAGIC, InfoBlockSize, InfoExport,
    OPTION_MAGIC, OPTION_REPLY_MAGIC, OptionHead, OptionReply, info, option, reply, transmission,
};
use zerocopy::{FromBytes, IntoBytes};

use super::Export;

/// Limit on an option's data, well above what any option needs (a name has at most 4096 bytes).
const OPTION_BYTES_MAX: usize = 64 << 10;

const PREFERRED_BLOCK_BYTES: u32 = 4096;

/// The state of one client's negotiation.
#[derive(Debug)]
pub(super) struct Handshake {
    input: Vec<u8>,
    greeted: bool,
    no_zeroes: bool,
    structured: bool,
}

/// What the connection must do after feeding bytes to the negotiation.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Step {
    /// The NBD negotiation is not finished and needs more bytes from the client.
    More,
    /// The NBD negotiation has succeeded: enter the transmission phase, with or without structured replies.
    Transmission { structured: bool },
    /// Close the connection: the client has aborted or violated the protocol.
    Close,
}

fn transmission_flags(export: &Export, structured: bool) -> u16 {
    let base = transmission::HAS_FLAGS
        | transmission::SEND_FLUSH
        | transmission::SEND_FUA
        | transmission::CAN_MULTI_CONN;
    let writing = if export.access == crate::Access::ReadOnly {
        transmission::READ_ONLY
    } else if export.discards {
        transmission::SEND_TRIM | transmission::SEND_WRITE_ZEROES
    } else {
        transmission::SEND_WRITE_ZEROES
    };
    base | writing | if structured { transmission::SEND_DF } else { 0 }
}

fn push_reply(output: &mut Vec<u8>, option: u32, kind: u32, data: &[u8]) {
    let length = u32::try_from(data.len()).expect("replies are built here and small");
    let head = OptionReply {
        magic: OPTION_REPLY_MAGIC.into(),
        option: option.into(),
        kind: kind.into(),
        length: length.into(),
    };
    output.extend_from_slice(head.as_bytes());
    output.extend_from_slice(data);
}

/// Splits `data` into a string with a 32-bit length prefix and the remaining bytes.
fn split_length_prefixed(data: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = zerocopy::big_endian::U32::read_from_prefix(data).ok()?;
    rest.split_at_checked(length.get() as usize)
}

impl Handshake {
    /// Starts a negotiation and returns the server's greeting.
    pub(super) fn new() -> (Self, Vec<u8>) {
        let greeting = Greeting {
            init_magic: INIT_MAGIC.into(),
            option_magic: OPTION_MAGIC.into(),
            flags: (FLAG_FIXED_NEWSTYLE | FLAG_NO_ZEROES).into(),
        };
        let handshake = Self { input: Vec::new(), greeted: false, no_zeroes: false, structured: false };
        (handshake, greeting.as_bytes().to_vec())
    }

    /// Returns how many bytes to read from the NBD client next, so that no read goes past the end of the
    /// negotiation. `None` if the client has announced an option that is too long.
    pub(super) fn wanted(&self) -> Option<usize> {
        let whole = match OptionHead::ref_from_prefix(&self.input) {
            _ if !self.greeted => size_of::<u32>(),
            Err(_) => size_of::<OptionHead>(),
            Ok((head, _)) if head.length.get() as usize <= OPTION_BYTES_MAX => {
                size_of::<OptionHead>() + head.length.get() as usize
            }
            Ok(_) => return None,
        };
        Some(whole.saturating_sub(self.input.len()))
    }

    /// Consumes at most [`wanted`](Self::wanted) bytes and appends any replies to `output`.
    pub(super) fn feed(&mut self, bytes: &[u8], export: &Export, output: &mut Vec<u8>) -> Step {
        self.input.extend_from_slice(bytes);
        match self.wanted() {
            None => Step::Close,
            Some(0) if !self.greeted => self.client_flags(),
            Some(0) => self.option(export, output),
            Some(_) => Step::More,
        }
    }

    fn client_flags(&mut self) -> Step {
        let known = u32::from(FLAG_FIXED_NEWSTYLE | FLAG_NO_ZEROES);
        let flags =
            zerocopy::big_endian::U32::read_from_bytes(&self.input).map_or(u32::MAX, |flags| flags.get());
        self.input.clear();
        self.greeted = true;
        self.no_zeroes = flags & u32::from(FLAG_NO_ZEROES) != 0;
        if flags & !known == 0 { Step::More } else { Step::Close }
    }

    fn option(&mut self, export: &Export, output: &mut Vec<u8>) -> Step {
        let input = std::mem::take(&mut self.input);
        let Ok((head, data)) = OptionHead::ref_from_prefix(&input) else { return Step::Close };
        if head.magic.get() != OPTION_MAGIC {
            return Step::Close;
        }
        let option = head.option.get();
        match option {
            option::EXPORT_NAME => return self.export_name(data, export, output),
            option::ABORT => {
                push_reply(output, option, reply::ACK, &[]);
                return Step::Close;
            }
            option::INFO | option::GO => return self.go(option, data, export, output),
            option::LIST if data.is_empty() => {
                let name = export.name.as_bytes();
                let length = u32::try_from(name.len()).expect("a name is at most 4096 bytes");
                push_reply(output, option, reply::SERVER, &[&length.to_be_bytes(), name].concat());
                push_reply(output, option, reply::ACK, &[]);
            }
            option::STRUCTURED_REPLY if data.is_empty() => {
                self.structured = true;
                push_reply(output, option, reply::ACK, &[]);
            }
            // No metadata context is supported, because allocation status would have to be queried on every
            // replica. The protocol expresses that as an empty list.
            option::LIST_META_CONTEXT | option::SET_META_CONTEXT => {
                let kind = self.meta_contexts(data, export);
                push_reply(output, option, kind, &[]);
            }
            option::LIST | option::STRUCTURED_REPLY => push_reply(output, option, reply::ERR_INVALID, &[]),
            _ => push_reply(output, option, reply::ERR_UNSUP, &[]),
        }
        Step::More
    }

    fn meta_contexts(&self, data: &[u8], export: &Export) -> u32 {
        match split_length_prefixed(data) {
            Some((name, _)) if self.structured && export.is_named(name) => reply::ACK,
            Some((name, _)) if !export.is_named(name) => reply::ERR_UNKNOWN,
            _ => reply::ERR_INVALID,
        }
    }

    /// Handles `NBD_OPT_EXPORT_NAME`. It has no error reply, so an unknown name closes the connection.
    fn export_name(&self, name: &[u8], export: &Export, output: &mut Vec<u8>) -> Step {
        if !export.is_named(name) {
            return Step::Close;
        }
        let flags = transmission_flags(export, self.structured).into();
        output.extend_from_slice(ExportReply { size_bytes: export.size_bytes.into(), flags }.as_bytes());
        output.resize(output.len() + if self.no_zeroes { 0 } else { 124 }, 0);
        Step::Transmission { structured: self.structured }
    }

    fn go(&self, option: u32, data: &[u8], export: &Export, output: &mut Vec<u8>) -> Step {
        let parsed = split_length_prefixed(data).and_then(|(name, rest)| {
            let (count, kinds) = zerocopy::big_endian::U16::read_from_prefix(rest).ok()?;
            (kinds.len() == usize::from(count.get()) * 2).then_some((name, kinds))
        });
        let Some((name, kinds)) = parsed else {
            push_reply(output, option, reply::ERR_INVALID, &[]);
            return Step::More;
        };
        if !export.is_named(name) {
            push_reply(output, option, reply::ERR_UNKNOWN, &[]);
            return Step::More;
        }
        let flags = transmission_flags(export, self.structured).into();
        let about = InfoExport { kind: info::EXPORT.into(), size_bytes: export.size_bytes.into(), flags };
        push_reply(output, option, reply::INFO, about.as_bytes());
        if kinds.chunks(2).any(|kind| kind == info::NAME.to_be_bytes()) {
            push_reply(
                output,
                option,
                reply::INFO,
                &[&info::NAME.to_be_bytes(), export.name.as_bytes()].concat(),
            );
        }
        let sizes = InfoBlockSize {
            kind: info::BLOCK_SIZE.into(),
            minimum: export.block_bytes.into(),
            preferred: PREFERRED_BLOCK_BYTES.into(),
            maximum: PAYLOAD_BYTES_MAX.into(),
        };
        push_reply(output, option, reply::INFO, sizes.as_bytes());
        push_reply(output, option, reply::ACK, &[]);
        if option == option::GO { Step::Transmission { structured: self.structured } } else { Step::More }
    }
}
