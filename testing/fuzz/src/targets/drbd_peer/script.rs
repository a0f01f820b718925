//! Interprets the fuzzer's input as a sequence of choices.

use super::node::DEVICE_SECTORS;

/// The unread part of the fuzz input, whose bytes decide the choices of a simulated DRBD run. Once it is
/// exhausted, every choice is 0.
pub struct Script<'i>(&'i [u8]);

impl<'i> Script<'i> {
    pub fn new(input: &'i [u8]) -> Self {
        Self(input)
    }

    /// Returns whether the whole fuzz input has been consumed.
    pub fn is_over(&self) -> bool {
        self.0.is_empty()
    }

    /// Consumes one byte of the fuzz input, to decide the next choice. Returns 0 once the input is exhausted.
    pub fn byte(&mut self) -> u8 {
        let Some((&byte, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        byte
    }

    /// Consumes a length byte from the fuzz input, and then returns up to 63 further bytes of it.
    pub fn bytes(&mut self) -> &'i [u8] {
        let count = usize::from(self.byte() % 64).min(self.0.len());
        let (bytes, rest) = self.0.split_at(count);
        self.0 = rest;
        bytes
    }

    /// Lets the fuzz input choose the sector of a DRBD request: usually aligned and on the device, sometimes
    /// at or beyond its end, or unaligned.
    pub fn sector(&mut self) -> u64 {
        match self.byte() {
            block @ 0..=199 => u64::from(block) * 8,
            byte @ 200..=219 => u64::from(byte - 200) * DEVICE_SECTORS / 20,
            byte @ 220..=239 => DEVICE_SECTORS - u64::from(byte - 220),
            byte @ 240..=247 => u64::from(byte),
            248 => DEVICE_SECTORS + 8,
            249 => u64::MAX,
            250 => u64::MAX - 7,
            byte => 1 << (byte - 251 + 40),
        }
    }

    /// Lets the fuzz input choose the length in bytes of a DRBD request: usually valid, sometimes zero,
    /// unaligned or too large.
    pub fn bytes_count(&mut self) -> u32 {
        match self.byte() {
            0..=99 => 4096,
            blocks @ 100..=149 => u32::from(blocks - 99) * 4096,
            sectors @ 150..=199 => u32::from(sectors - 149) * 512,
            200..=209 => 1 << 20,
            210..=219 => 128 << 10,
            220..=229 => 32 << 10,
            230 => 0,
            231 => 511,
            232 => 513,
            233 => (1 << 20) + 512,
            234 => 128 << 20,
            235 => u32::MAX,
            236 => u32::MAX - 511,
            byte => 1 << (byte % 32),
        }
    }
}
