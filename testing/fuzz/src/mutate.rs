//! The mutations that the fuzzer applies to inputs.

use crate::coverage;
use crate::random::Random;

/// Integers that the fuzzer writes into inputs because they are edge cases for lengths, counts and signed
/// values.
const INTERESTING: &[u64] = &[
    0,
    1,
    2,
    3,
    4,
    7,
    8,
    15,
    16,
    31,
    32,
    63,
    64,
    127,
    128,
    255,
    256,
    511,
    512,
    4095,
    4096,
    4097,
    0x7fff,
    0x8000,
    0xffff,
    0x1_0000,
    0x10_0000,
    0x7fff_ffff,
    0x8000_0000,
    0xffff_ffff,
    0x1_0000_0000,
    0x7fff_ffff_ffff_ffff,
    0x8000_0000_0000_0000,
    0xffff_ffff_ffff_ffff,
];

/// Generates inputs by applying random mutations to corpus entries.
pub struct Mutator {
    random: Random,
    bytes_max: usize,
}

impl Mutator {
    /// Creates a deterministic mutator whose inputs are at most `bytes_max` long.
    pub fn new(seed: u64, bytes_max: usize) -> Self {
        Self { random: Random::new(seed), bytes_max }
    }

    /// Replaces `input` with a mutation of one of `seeds`, or of zeroes if there are none.
    pub fn next(&mut self, seeds: &[Vec<u8>], input: &mut Vec<u8>) {
        input.clear();
        match self.random.pick(seeds) {
            Some(seed) => input.extend_from_slice(&seed[..seed.len().min(self.bytes_max)]),
            None => (0..self.random.below(64)).for_each(|_| input.push(0)),
        }
        for _ in 0..=self.random.below(6) {
            self.change(seeds, input);
        }
        input.truncate(self.bytes_max);
    }

    fn change(&mut self, seeds: &[Vec<u8>], input: &mut Vec<u8>) {
        let at = self.random.below(input.len() + 1);
        match self.random.below(9) {
            0 => self.flip_bit(input),
            1 => self.write_integer(input),
            2 => input.truncate(at),
            3 => {
                let count = 1 + self.random.below(16);
                let byte = self.random.byte();
                drop(input.splice(at..at, std::iter::repeat_n(byte, count)));
            }
            4 => self.remove(input),
            5 => self.repeat(input),
            6 => self.splice(seeds, input),
            7 => self.satisfy(input),
            _ => self.nudge(input),
        }
    }

    fn flip_bit(&mut self, input: &mut [u8]) {
        let at = self.random.below(input.len());
        let bit = self.random.below(8);
        if let Some(byte) = input.get_mut(at) {
            *byte ^= 1 << bit;
        }
    }

    /// Overwrites 1, 2, 4 or 8 bytes with a boundary value, in either byte order.
    fn write_integer(&mut self, input: &mut [u8]) {
        let value = self.random.pick(INTERESTING).copied().unwrap_or_default();
        let width = 1 << self.random.below(4);
        let Some(last) = input.len().checked_sub(width) else { return };
        let at = self.random.below(last + 1);
        let field = &mut input[at..at + width];
        if self.random.below(2) == 0 {
            field.copy_from_slice(&value.to_le_bytes()[..width]);
        } else {
            field.copy_from_slice(&value.to_be_bytes()[8 - width..]);
        }
    }

    fn remove(&mut self, input: &mut Vec<u8>) {
        let at = self.random.below(input.len());
        let count = self.random.below(1 + (input.len() - at).min(64));
        input.drain(at..at + count);
    }

    fn repeat(&mut self, input: &mut Vec<u8>) {
        let at = self.random.below(input.len());
        let count = self.random.below(1 + (input.len() - at).min(256));
        let piece = input[at..at + count].to_vec();
        let times = 1 + self.random.below(4);
        for _ in 0..times {
            drop(input.splice(at..at, piece.iter().copied()));
        }
    }

    /// Joins a prefix of the input with a suffix of another corpus entry.
    fn splice(&mut self, seeds: &[Vec<u8>], input: &mut Vec<u8>) {
        let Some(other) = self.random.pick(seeds) else { return };
        input.truncate(self.random.below(input.len() + 1));
        let from = self.random.below(other.len() + 1);
        input.extend_from_slice(&other[from..][..(other.len() - from).min(self.bytes_max)]);
    }

    /// Helps the fuzzer past a comparison that the target made recently, by replacing an occurrence of one
    /// operand in `input` with the other operand.
    fn satisfy(&mut self, input: &mut [u8]) {
        let Some(mut pair) = coverage::compared(self.random.below(usize::MAX)) else { return };
        if self.random.below(2) == 0 {
            pair.reverse();
        }
        let narrowest = match pair[0].max(pair[1]) {
            0..=0xffff => 2,
            0x1_0000..=0xffff_ffff => 4,
            _ => 8,
        };
        let width = 8.min(narrowest << self.random.below(3));
        let big = self.random.below(2) == 0;
        let [found, wanted] = pair.map(|number| {
            let mut bytes = number.to_le_bytes();
            if big {
                bytes[..width].reverse();
            }
            bytes
        });
        let places = input.windows(width).enumerate().filter(|(_, window)| *window == &found[..width]);
        let places: Vec<usize> = places.map(|(at, _)| at).take(16).collect();
        if let Some(&at) = self.random.pick(&places) {
            input[at..at + width].copy_from_slice(&wanted[..width]);
        }
    }

    /// Adds a small positive or negative number to one byte.
    fn nudge(&mut self, input: &mut [u8]) {
        let at = self.random.below(input.len());
        let by = self.random.below(33) as u8;
        if let Some(byte) = input.get_mut(at) {
            *byte = byte.wrapping_add(by).wrapping_sub(16);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Mutator;

    #[test]
    fn the_same_seed_makes_the_same_inputs_within_the_limit() {
        let seeds = [b"0123456789".to_vec(), vec![0; 300]];
        let inputs = |seed| {
            let mut mutator = Mutator::new(seed, 256);
            let mut input = Vec::new();
            (0..2000)
                .map(|_| {
                    mutator.next(&seeds, &mut input);
                    assert!(input.len() <= 256);
                    input.clone()
                })
                .collect::<Vec<_>>()
        };
        assert_eq!(inputs(7), inputs(7));
        assert_ne!(inputs(7), inputs(8));
    }
}
