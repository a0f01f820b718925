//! Numbers and layouts of the NBD protocol (doc/proto.md of the NBD project), big-endian.

use zerocopy::big_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// The first magic number of the greeting: "NBDMAGIC" in ASCII.
pub const INIT_MAGIC: u64 = 0x4e42_444d_4147_4943;
/// The magic number of newstyle negotiation and of each option: "IHAVEOPT" in ASCII.
pub const OPTION_MAGIC: u64 = 0x4948_4156_454f_5054;
pub const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
pub const REQUEST_MAGIC: u32 = 0x2560_9513;
pub const SIMPLE_REPLY_MAGIC: u32 = 0x6744_6698;
pub const STRUCTURED_REPLY_MAGIC: u32 = 0x668e_33ef;

/// The NBD handshake flag for fixed newstyle negotiation. It has the same value in the server's 16-bit and
/// the client's 32-bit flags field.
pub const FLAG_FIXED_NEWSTYLE: u16 = 1 << 0;
pub const FLAG_NO_ZEROES: u16 = 1 << 1;

/// Negotiation options (`NBD_OPT_*`).
pub mod option {
    pub const EXPORT_NAME: u32 = 1;
    pub const ABORT: u32 = 2;
    pub const LIST: u32 = 3;
    pub const INFO: u32 = 6;
    pub const GO: u32 = 7;
    pub const STRUCTURED_REPLY: u32 = 8;
    pub const LIST_META_CONTEXT: u32 = 9;
    pub const SET_META_CONTEXT: u32 = 10;
}

/// Option reply types (`NBD_REP_*`).
pub mod reply {
    pub const ACK: u32 = 1;
    pub const SERVER: u32 = 2;
    pub const INFO: u32 = 3;
    pub const ERR_UNSUP: u32 = 1 << 31 | 1;
    pub const ERR_INVALID: u32 = 1 << 31 | 3;
    pub const ERR_UNKNOWN: u32 = 1 << 31 | 6;
}

/// Information types in a reply to `NBD_OPT_INFO` or `NBD_OPT_GO` (`NBD_INFO_*`).
pub mod info {
    pub const EXPORT: u16 = 0;
    pub const NAME: u16 = 1;
    pub const BLOCK_SIZE: u16 = 3;
}

/// `NBD_FLAG_*`: transmission flags.
pub mod transmission {
    pub const HAS_FLAGS: u16 = 1 << 0;
    pub const READ_ONLY: u16 = 1 << 1;
    pub const SEND_FLUSH: u16 = 1 << 2;
    pub const SEND_FUA: u16 = 1 << 3;
    pub const SEND_TRIM: u16 = 1 << 5;
    pub const SEND_WRITE_ZEROES: u16 = 1 << 6;
    pub const SEND_DF: u16 = 1 << 7;
    pub const CAN_MULTI_CONN: u16 = 1 << 8;
}

/// Command types (`NBD_CMD_*`).
pub mod command {
    pub const READ: u16 = 0;
    pub const WRITE: u16 = 1;
    pub const DISC: u16 = 2;
    pub const FLUSH: u16 = 3;
    pub const TRIM: u16 = 4;
    pub const WRITE_ZEROES: u16 = 6;
}

/// Command flags (`NBD_CMD_FLAG_*`).
pub mod command_flag {
    pub const FUA: u16 = 1 << 0;
    pub const NO_HOLE: u16 = 1 << 1;
    pub const DF: u16 = 1 << 2;
}

/// Marks the last chunk of a structured reply (`NBD_REPLY_FLAG_DONE`).
pub const CHUNK_DONE: u16 = 1;
/// A chunk that carries read data (`NBD_REPLY_TYPE_OFFSET_DATA`).
pub const CHUNK_OFFSET_DATA: u16 = 1;
/// A chunk that reports an error (`NBD_REPLY_TYPE_ERROR`).
pub const CHUNK_ERROR: u16 = 1 << 15 | 1;

/// The error number in a reply. The values are defined by the protocol, not by the host's errno.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct NbdError(pub u32);

impl NbdError {
    pub const PERM: Self = Self(1);
    pub const IO: Self = Self(5);
    pub const INVAL: Self = Self(22);
    pub const NOSPC: Self = Self(28);
    pub const NOTSUP: Self = Self(95);
}

macro_rules! layouts {
    ($($(#[$meta:meta])* $name:ident = $bytes:literal { $($field:ident: $kind:ty),* $(,)? })*) => {$(
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout)]
        #[repr(C)]
        pub struct $name { $(pub $field: $kind),* }
        const _: () = assert!(size_of::<$name>() == $bytes);
    )*};
}

layouts! {
    /// The first message that the server sends.
    Greeting = 18 { init_magic: U64, option_magic: U64, flags: U16 }
    /// The header of a client's option. `length` bytes of data follow.
    OptionHead = 16 { magic: U64, option: U32, length: U32 }
    /// The header of a reply to an option. `length` bytes of data follow.
    OptionReply = 20 { magic: U64, option: U32, kind: U32, length: U32 }
    /// The reply to `NBD_OPT_EXPORT_NAME`. 124 zero bytes follow unless the client set `FLAG_NO_ZEROES`.
    ExportReply = 10 { size_bytes: U64, flags: U16 }
    /// The export's size and transmission flags (`NBD_INFO_EXPORT`).
    InfoExport = 12 { kind: U16, size_bytes: U64, flags: U16 }
    /// The export's block size constraints in bytes (`NBD_INFO_BLOCK_SIZE`).
    InfoBlockSize = 14 { kind: U16, minimum: U32, preferred: U32, maximum: U32 }
    /// The header of a command. For WRITE, `length` bytes of payload follow.
    RequestHead = 28 { magic: U32, flags: U16, command: U16, cookie: [u8; 8], offset: U64, length: U32 }
    /// A simple reply. For a successful READ, the data follows.
    SimpleReply = 16 { magic: U32, error: U32, cookie: [u8; 8] }
    /// A chunk of a structured reply, followed by `length` bytes.
    Chunk = 20 { magic: U32, flags: U16, kind: U16, cookie: [u8; 8], length: U32 }
    /// `NBD_REPLY_TYPE_OFFSET_DATA`, followed by the data.
    DataChunk = 28 { chunk: Chunk, offset: U64 }
    /// `NBD_REPLY_TYPE_ERROR` without a message.
    ErrorChunk = 26 { chunk: Chunk, error: U32, message_length: U16 }
}
