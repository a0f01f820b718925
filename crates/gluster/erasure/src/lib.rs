//! The erasure code of dispersed volumes: a non-systematic Reed-Solomon code over GF(2⁸).
//!
//! A *stripe* of file data is one 512-byte *chunk* for each data brick. Brick `i` stores one chunk per stripe:
//! the polynomial whose coefficients are the stripe's chunks, highest first, evaluated at `i + 1`. The chunks of
//! one brick form its *fragment*. Any fragments, as many as there are data bricks, give back the data.
//!
//! A chunk is bit-sliced: its eight 64-byte words hold bits 0 to 7 of 512 field elements. General-purpose
//! Reed-Solomon crates use another layout and matrix, and so cannot produce these fragments.

mod field;
mod kernel;
#[cfg(test)]
mod tests;

pub use kernel::Instructions;
use kernel::Row;

/// The bytes that each brick stores of one stripe.
pub const CHUNK_BYTES: usize = 512;

/// The most data bricks in a disperse set (`EC_METHOD_MAX_FRAGMENTS`).
pub const DATA_BRICKS_MAX: usize = 16;

type Chunk = [u8; CHUNK_BYTES];

/// The code of one disperse set.
#[derive(Clone, Debug)]
pub struct Code {
    data_bricks: usize,
    /// The encoding matrix, with one row for each brick.
    rows: Vec<Row>,
    instructions: Instructions,
}

impl Code {
    /// Returns `None` unless the redundancy is at least 1 and less than half of the bricks, and there are at
    /// most [`DATA_BRICKS_MAX`] data bricks.
    pub fn new(bricks: usize, redundancy: usize, instructions: Instructions) -> Option<Self> {
        let data_bricks = bricks.checked_sub(redundancy)?;
        let is_valid = (1..data_bricks).contains(&redundancy) && data_bricks <= DATA_BRICKS_MAX;
        let row = |brick: usize| Row::new(&coefficients(brick, data_bricks));
        is_valid.then(|| Self { data_bricks, rows: (0..bricks).map(row).collect(), instructions })
    }

    /// The number of fragments needed to decode.
    pub const fn data_bricks(&self) -> usize {
        self.data_bricks
    }

    pub const fn stripe_bytes(&self) -> usize {
        self.data_bricks * CHUNK_BYTES
    }

    /// Computes the fragments of `bricks`, in that order.
    ///
    /// # Panics
    /// Unless `stripes` consists of whole stripes and all of `bricks` exist.
    pub fn encode(&self, stripes: &[u8], bricks: &[usize]) -> Vec<Vec<u8>> {
        assert!(stripes.len().is_multiple_of(self.stripe_bytes()), "only whole stripes can be encoded");
        let fragment_bytes = stripes.len() / self.data_bricks;
        let mut fragments: Vec<Vec<u8>> = bricks.iter().map(|_| Vec::with_capacity(fragment_bytes)).collect();
        let mut inputs: Vec<&Chunk> = Vec::with_capacity(self.data_bricks);
        for stripe in stripes.chunks_exact(self.stripe_bytes()) {
            inputs.clear();
            inputs.extend(stripe.as_chunks::<CHUNK_BYTES>().0);
            for (brick, fragment) in bricks.iter().zip(&mut fragments) {
                self.instructions.append_combination(&self.rows[*brick], &inputs, fragment);
            }
        }
        fragments
    }

    /// Appends the stripes that `fragments` encode to `stripes`. Each fragment comes with its brick's index.
    ///
    /// # Panics
    /// Unless there are [`Self::data_bricks`] fragments, from different bricks, of the same number of whole
    /// chunks.
    pub fn decode(&self, fragments: &[(usize, &[u8])], stripes: &mut Vec<u8>) {
        assert_eq!(fragments.len(), self.data_bricks, "decoding takes one fragment per data brick");
        let chunks = fragments[0].1.len() / CHUNK_BYTES;
        assert!(fragments.iter().all(|(_, bytes)| bytes.len() == chunks * CHUNK_BYTES), "uneven fragments");
        let matrix: Vec<Vec<u8>> =
            fragments.iter().map(|(brick, _)| coefficients(*brick, self.data_bricks)).collect();
        let inverse = field::invert(matrix).expect("the fragments are from different bricks");
        let rows: Vec<Row> = inverse.iter().map(|row| Row::new(row)).collect();
        let mut inputs: Vec<&Chunk> = Vec::with_capacity(self.data_bricks);
        stripes.reserve(chunks * self.stripe_bytes());
        for chunk in 0..chunks {
            inputs.clear();
            inputs.extend(fragments.iter().map(|(_, bytes)| &bytes.as_chunks::<CHUNK_BYTES>().0[chunk]));
            for row in &rows {
                self.instructions.append_combination(row, &inputs, stripes);
            }
        }
    }
}

/// One row of the Vandermonde matrix: the descending powers of `brick + 1`.
fn coefficients(brick: usize, data_bricks: usize) -> Vec<u8> {
    let point = brick as u8 + 1;
    let ascending = std::iter::successors(Some(1), |power: &u8| Some(field::multiply(*power, point)));
    let mut row: Vec<u8> = ascending.take(data_bricks).collect();
    row.reverse();
    row
}
