//! Splits a bitmap into packets for the exchange before a resync, and reassembles it.
//!
//! Packets carry no position: both nodes count. A transfer ends with the compressed packet that reaches the
//! last bit, or with an empty plain packet. A plain packet after a compressed one restarts at the first bit
//! of the word in which that one ended.
//!
//! Upstream: `struct bm_xfer_ctx`, `send_bitmap_rle_or_plain`, `receive_bitmap`.

use super::Bitmap;
use crate::Malformed;
use crate::wire::{Agreed, Packet};

/// The first protocol version with run-length encoded bitmaps.
const RUNS_SINCE_PROTOCOL: u32 = 90;

/// Splits a bitmap into `P_BITMAP` and `P_COMPRESSED_BITMAP` packets.
#[derive(Clone, Debug, Default)]
pub struct BitmapSender {
    next_bit: u64,
    done: bool,
}

impl BitmapSender {
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the next packet, or `None` after the last one. `use_rle` allows compression, which is used
    /// only where it saves space.
    pub fn next_packet(&mut self, bitmap: &Bitmap, agreed: &Agreed, use_rle: bool) -> Option<Packet> {
        if self.done {
            return None;
        }
        let may_encode = use_rle && agreed.protocol >= RUNS_SINCE_PROTOCOL;
        let runs =
            may_encode.then(|| bitmap.encode_runs(self.next_bit, agreed.bitmap_code_bytes_max())).flatten();
        if let Some(runs) = runs {
            self.next_bit = runs.next_bit;
            self.done = self.next_bit >= bitmap.bits();
            return Some(Packet::CompressedBitmap { encoding: runs.encoding, code: runs.code });
        }
        let word = plain_word(self.next_bit, bitmap);
        let bytes = bitmap.words_bytes(word, agreed.bitmap_chunk_bytes());
        self.done = bytes.is_empty();
        self.next_bit = ((word + bytes.len() as u64 / 8) * 64).min(bitmap.bits());
        Some(Packet::Bitmap(bytes))
    }
}

/// Merges the packets of the peer's bitmap into the local bitmap.
#[derive(Clone, Debug, Default)]
pub struct BitmapReceiver {
    next_bit: u64,
}

impl BitmapReceiver {
    pub fn new() -> Self {
        Self::default()
    }

    /// Merges the next packet into `bitmap`. Returns true if it completed the transfer.
    pub fn receive(
        &mut self,
        bitmap: &mut Bitmap,
        packet: &Packet,
        agreed: &Agreed,
    ) -> Result<bool, Malformed> {
        match packet {
            Packet::Bitmap(bytes) => {
                let word = plain_word(self.next_bit, bitmap);
                let left = (bitmap.words() - word) * 8;
                let expected = left.min(agreed.bitmap_chunk_bytes() as u64);
                if bytes.len() as u64 != expected {
                    return Err(Malformed::new("P_BITMAP", "length", bytes.len(), expected));
                }
                self.next_bit = (bitmap.or_words(word, bytes)? * 64).min(bitmap.bits());
                Ok(bytes.is_empty())
            }
            Packet::CompressedBitmap { encoding, code } => {
                self.next_bit = bitmap.or_runs(self.next_bit, *encoding, code)?;
                Ok(self.next_bit >= bitmap.bits())
            }
            other => Err(Malformed::new(
                "bitmap transfer",
                "command",
                other.command(),
                "P_BITMAP or P_COMPRESSED_BITMAP",
            )),
        }
    }
}

/// Returns the index of the bitmap word at which an uncompressed `P_BITMAP` packet starts, if the transfer
/// has reached `next_bit`.
fn plain_word(next_bit: u64, bitmap: &Bitmap) -> u64 {
    if next_bit >= bitmap.bits() { bitmap.words() } else { next_bit / 64 }
}
