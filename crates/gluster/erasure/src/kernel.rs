//! Linear combinations of bit-sliced chunks, compiled for each vector width and selected at run time.

use crate::{CHUNK_BYTES, Chunk};

/// The bytes of one bit plane of a chunk.
const WORD_BYTES: usize = 64;

/// A row of a matrix. Entry `b` is the mask of the inputs whose coefficient has bit `b` set.
#[derive(Clone, Debug)]
pub struct Row(Vec<u16>);

impl Row {
    pub fn new(coefficients: &[u8]) -> Self {
        let bits: u32 = u8::BITS - coefficients.iter().fold(0, |all, next| all | next).leading_zeros();
        let mask = |bit: u32| {
            coefficients.iter().enumerate().map(|(input, value)| u16::from(value >> bit & 1) << input).sum()
        };
        Self((0..bits).map(mask).collect())
    }
}

/// An instruction set that this processor supports.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Instructions(Width);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Width {
    Scalar,
    /// SSE2 or NEON, which every supported processor has.
    Baseline,
    #[cfg(target_arch = "x86_64")]
    Avx2,
    #[cfg(target_arch = "x86_64")]
    Avx512,
}

impl Instructions {
    /// 64-bit words only.
    pub const SCALAR: Self = Self(Width::Scalar);
    /// 128-bit vectors.
    pub const BASELINE: Self = Self(Width::Baseline);

    /// The instruction sets of this processor, narrowest first.
    pub fn supported() -> Vec<Self> {
        let wider = &[
            #[cfg(target_arch = "x86_64")]
            (Width::Avx2, std::arch::is_x86_feature_detected!("avx2")),
            #[cfg(target_arch = "x86_64")]
            (Width::Avx512, std::arch::is_x86_feature_detected!("avx512f")),
        ];
        let detected = wider.iter().filter(|(_, is_supported)| *is_supported).map(|(width, _)| Self(*width));
        [Self::SCALAR, Self::BASELINE].into_iter().chain(detected).collect()
    }

    pub fn widest() -> Self {
        Self::supported().pop().unwrap_or(Self::SCALAR)
    }

    /// Appends the sum of `inputs`, each multiplied by its coefficient in `row`, to `output`.
    pub(crate) fn append_combination(self, row: &Row, inputs: &[&Chunk], output: &mut Vec<u8>) {
        match self.0 {
            Width::Scalar => combine::<u64>(row, inputs, output),
            Width::Baseline => combine::<Baseline>(row, inputs, output),
            // SAFETY: only `supported` constructs this variant, after detecting AVX2.
            #[cfg(target_arch = "x86_64")]
            Width::Avx2 => unsafe { x86::combine_avx2(row, inputs, output) },
            // SAFETY: only `supported` constructs this variant, after detecting AVX-512F.
            #[cfg(target_arch = "x86_64")]
            Width::Avx512 => unsafe { x86::combine_avx512(row, inputs, output) },
        }
    }
}

/// A register's worth of one bit plane.
trait Lane: Copy {
    const BYTES: usize = size_of::<Self>();

    /// Reads exactly [`Self::BYTES`] bytes.
    fn load(bytes: &[u8]) -> Self;
    /// Writes exactly [`Self::BYTES`] bytes.
    fn store(self, bytes: &mut [u8]);
    fn xor(self, other: Self) -> Self;
}

/// Implements [`Lane`] for a type that is plain bits, given the expression for its XOR.
macro_rules! lane {
    ($type:ty, |$a:ident, $b:ident| $xor:expr) => {
        impl Lane for $type {
            #[inline(always)]
            fn load(bytes: &[u8]) -> Self {
                let bytes: [u8; size_of::<$type>()] = bytes.try_into().expect("a lane's bytes");
                // SAFETY: the sizes are equal, and every bit pattern is a valid integer or vector.
                unsafe { std::mem::transmute_copy(&bytes) }
            }

            #[inline(always)]
            fn store(self, bytes: &mut [u8]) {
                // SAFETY: the sizes are equal, and an integer or vector has no padding.
                let own: [u8; size_of::<$type>()] = unsafe { std::mem::transmute_copy(&self) };
                bytes.copy_from_slice(&own);
            }

            #[inline(always)]
            fn xor(self, other: Self) -> Self {
                let $a: Self = self;
                let $b: Self = other;
                $xor
            }
        }
    };
}

lane!(u64, |a, b| a ^ b);

#[cfg(target_arch = "x86_64")]
type Baseline = std::arch::x86_64::__m128i;

/// The compiler keeps a pair of words in one vector register.
#[cfg(not(target_arch = "x86_64"))]
type Baseline = [u64; 2];
#[cfg(not(target_arch = "x86_64"))]
lane!([u64; 2], |a, b| [a[0] ^ b[0], a[1] ^ b[1]]);

#[cfg(target_arch = "x86_64")]
mod x86 {
    use std::arch::x86_64::{__m128i, __m256i, __m512i, _mm_xor_si128, _mm256_xor_si256, _mm512_xor_si512};

    use super::{Chunk, Lane, Row, combine};

    lane!(__m128i, |a, b| {
        // SAFETY: x86-64 includes SSE2.
        unsafe { _mm_xor_si128(a, b) }
    });
    lane!(__m256i, |a, b| {
        // SAFETY: only `combine_avx2` uses this lane.
        unsafe { _mm256_xor_si256(a, b) }
    });
    lane!(__m512i, |a, b| {
        // SAFETY: only `combine_avx512` uses this lane.
        unsafe { _mm512_xor_si512(a, b) }
    });

    #[target_feature(enable = "avx2")]
    pub fn combine_avx2(row: &Row, inputs: &[&Chunk], output: &mut Vec<u8>) {
        combine::<__m256i>(row, inputs, output);
    }

    #[target_feature(enable = "avx512f")]
    pub fn combine_avx512(row: &Row, inputs: &[&Chunk], output: &mut Vec<u8>) {
        combine::<__m512i>(row, inputs, output);
    }
}

/// Evaluates a row by Horner's rule over the bits of its coefficients, so that the only product needed is
/// the one with x. The eight planes stay in registers throughout.
#[inline(always)]
fn combine<L: Lane>(row: &Row, inputs: &[&Chunk], output: &mut Vec<u8>) {
    let mut result = [0; CHUNK_BYTES];
    for lane in 0..WORD_BYTES / L::BYTES {
        let bytes_of = |plane: usize| {
            let start = plane * WORD_BYTES + lane * L::BYTES;
            start..start + L::BYTES
        };
        let mut sum = [L::load(&[0; WORD_BYTES][..L::BYTES]); 8];
        for &mask in row.0.iter().rev() {
            // x⁸ = x⁴ + x³ + x² + 1
            let [b0, b1, b2, b3, b4, b5, b6, b7] = sum;
            sum = [b7, b0, b1.xor(b7), b2.xor(b7), b3.xor(b7), b4, b5, b6];
            let mut remaining = mask;
            while remaining != 0 {
                let input = inputs[remaining.trailing_zeros() as usize];
                for (plane, bits) in sum.iter_mut().enumerate() {
                    *bits = bits.xor(L::load(&input[bytes_of(plane)]));
                }
                remaining &= remaining - 1;
            }
        }
        for (plane, bits) in sum.into_iter().enumerate() {
            bits.store(&mut result[bytes_of(plane)]);
        }
    }
    output.extend_from_slice(&result);
}
