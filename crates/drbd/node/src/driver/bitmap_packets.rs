//! Encodes a bitmap for the peer, one packet at a time.

use drbd_format::bitmap::{Bitmap, BitmapSender};
use drbd_format::wire::Agreed;

/// The encoded packets of a snapshot of a bitmap. Without compression they take 32 MiB for each TiB.
#[derive(Debug)]
pub struct BitmapPackets {
    volume: u16,
    bitmap: Bitmap,
    agreed: Agreed,
    use_rle: bool,
    sender: BitmapSender,
}

impl BitmapPackets {
    pub(crate) fn new(volume: u16, bitmap: Bitmap, agreed: Agreed, use_rle: bool) -> Self {
        Self { volume, bitmap, agreed, use_rle, sender: BitmapSender::new() }
    }
}

impl Iterator for BitmapPackets {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let packet = self.sender.next_packet(&self.bitmap, &self.agreed, self.use_rle)?;
        let mut bytes: Vec<u8> = Vec::new();
        packet.encode(self.volume, 0, &self.agreed, &mut bytes);
        Some(bytes)
    }
}
