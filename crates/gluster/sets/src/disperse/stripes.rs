//! Decodes stripes from more fragments than necessary, and finds the fragments that do not fit.

use std::ops::Range;

use gluster_erasure::{CHUNK_BYTES, Code};

use crate::brick_set::BrickSet;

/// Parts of equal length of several bricks' fragments, each with the brick's index.
pub type Fragments<'a> = [(usize, &'a [u8])];

/// What the spare fragments showed. Stripes are counted from the start of the fragments.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct Findings {
    /// The bricks with a chunk that the others have outvoted.
    pub wrong: BrickSet,
    /// The stripes whose chunks contradict each other. They decode as zeros.
    pub torn: Vec<Range<u64>>,
}

fn zero_chunks(fragments: &Fragments<'_>, stripe: usize) -> BrickSet {
    let is_zero = |bytes: &[u8]| bytes[stripe * CHUNK_BYTES..][..CHUNK_BYTES] == [0; CHUNK_BYTES];
    fragments.iter().filter(|(_, bytes)| is_zero(bytes)).map(|(brick, _)| *brick).collect()
}

/// Decodes `fragments`, and returns whether the spare ones agree.
fn decode_all(code: &Code, fragments: &Fragments<'_>, data: &mut Vec<u8>) -> bool {
    let start = data.len();
    let (needed, spare) = fragments.split_at(code.data_bricks());
    code.decode(needed, data);
    spare.iter().all(|(brick, bytes)| code.encode(&data[start..], &[*brick])[0] == *bytes)
}

/// Appends the data of `fragments`, which must be enough to decode, to `data`.
///
/// A stripe is accepted without some of its chunks only if a spare chunk still confirms it. The exception is a
/// hole, which a power cut leaves where it takes an append's data but not its length: in a clean file every
/// overwrite was flushed, so the chunks beside a hole are right.
pub fn decode(code: &Code, fragments: &Fragments<'_>, is_clean: bool, data: &mut Vec<u8>) -> Findings {
    let start = data.len();
    let mut findings = Findings::default();
    if decode_all(code, fragments, data) {
        return findings;
    }
    data.truncate(start);
    let mut torn: Vec<u64> = Vec::new();
    for stripe in 0..fragments[0].1.len() / CHUNK_BYTES {
        let holes = zero_chunks(fragments, stripe);
        let start = data.len();
        let singles = || fragments.iter().map(|(brick, _)| BrickSet::one(*brick));
        let pairs =
            singles().enumerate().flat_map(|(at, one)| singles().take(at).map(move |it| it.union(one)));
        let confirmed =
            [BrickSet::NONE, holes].into_iter().chain(singles()).chain(pairs).map(|bricks| (bricks, 1));
        let mut suspects = confirmed.chain(is_clean.then_some((holes, 0)));
        let accepted = suspects.find(|&(left_out, spare)| {
            let rest = fragments.iter().filter(|(brick, _)| !left_out.contains(*brick));
            let chunks: Vec<(usize, &[u8])> =
                rest.map(|(brick, bytes)| (*brick, &bytes[stripe * CHUNK_BYTES..][..CHUNK_BYTES])).collect();
            data.truncate(start);
            chunks.len() >= code.data_bricks() + spare && decode_all(code, &chunks, data)
        });
        if let Some((left_out, _)) = accepted {
            findings.wrong = findings.wrong.union(left_out);
            continue;
        }
        data.truncate(start);
        data.resize(start + code.stripe_bytes(), 0);
        torn.push(stripe as u64);
    }
    Findings { torn: runs(torn), ..findings }
}

/// Decodes the fragments of `witnesses` into the empty `data`, and returns the torn stripes.
///
/// After a power cut, witnesses may differ in an earlier write. Such a stripe is still whole if a spare chunk among
/// all `fragments` confirms it.
pub fn decode_from(
    code: &Code,
    fragments: &Fragments<'_>,
    witnesses: BrickSet,
    data: &mut Vec<u8>,
) -> Vec<Range<u64>> {
    let chosen: Vec<(usize, &[u8])> =
        fragments.iter().copied().filter(|(it, _)| witnesses.contains(*it)).collect();
    let disputed = decode(code, &chosen, false, data).torn;
    runs(disputed.into_iter().flatten().filter(|stripe| {
        let at = *stripe as usize;
        let mut decoded = Vec::new();
        let chunks: Vec<(usize, &[u8])> = fragments
            .iter()
            .map(|(brick, bytes)| (*brick, &bytes[at * CHUNK_BYTES..][..CHUNK_BYTES]))
            .collect();
        let is_torn = !decode(code, &chunks, false, &mut decoded).torn.is_empty();
        data[at * code.stripe_bytes()..][..code.stripe_bytes()].copy_from_slice(&decoded);
        is_torn
    }))
}

/// Merges ascending stripe numbers into ranges.
pub fn runs(stripes: impl IntoIterator<Item = u64>) -> Vec<Range<u64>> {
    let mut runs: Vec<Range<u64>> = Vec::new();
    for stripe in stripes {
        match runs.last_mut().filter(|last| last.end == stripe) {
            Some(last) => last.end += 1,
            None => runs.push(stripe..stripe + 1),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use gluster_erasure::Instructions;

    use super::*;

    /// Decodes three stripes of which `bricks` have `chunk` in place of the second. Returns the findings, and
    /// whether the data is right.
    fn spoil(geometry: (usize, usize), bricks: &[usize], chunk: u8, is_clean: bool) -> (Findings, bool) {
        let code = Code::new(geometry.0, geometry.1, Instructions::widest()).unwrap();
        let data: Vec<u8> = (0..3 * code.stripe_bytes()).map(|at| (at * at / 7) as u8).collect();
        let mut fragments = code.encode(&data, &(0..geometry.0).collect::<Vec<_>>());
        bricks.iter().for_each(|brick| fragments[*brick][512..1024].fill(chunk));
        let fragments: Vec<_> = fragments.iter().map(Vec::as_slice).enumerate().collect();
        let mut decoded = Vec::new();
        (decode(&code, &fragments, is_clean, &mut decoded), decoded == data)
    }

    fn torn() -> (Findings, bool) {
        (Findings { torn: std::iter::once(1..2).collect(), ..Findings::default() }, false)
    }

    fn outvoted(bricks: &[usize]) -> (Findings, bool) {
        (Findings { wrong: bricks.iter().copied().collect(), ..Findings::default() }, true)
    }

    #[test]
    fn a_wrong_chunk_is_outvoted_only_with_a_spare_one_left() {
        assert_eq!(spoil((6, 2), &[], 9, false), outvoted(&[]));
        assert_eq!(spoil((6, 2), &[2], 9, false), outvoted(&[2]));
        assert_eq!(spoil((6, 2), &[2, 5], 9, true), torn());
        assert_eq!(spoil((11, 3), &[2, 5], 9, false), outvoted(&[2, 5]));
        assert_eq!(spoil((3, 1), &[0], 9, true), torn());
    }

    #[test]
    fn holes_are_left_out_of_a_clean_file() {
        assert_eq!(spoil((3, 1), &[1], 0, true), outvoted(&[1]));
        assert_eq!(spoil((3, 1), &[1], 0, false), torn());
        assert_eq!(spoil((11, 3), &[0, 4], 0, false), outvoted(&[0, 4]));
        assert_eq!(spoil((6, 2), &[0, 4], 0, true), outvoted(&[0, 4]));
    }

    #[test]
    fn another_brick_settles_a_dispute_among_the_witnesses() {
        let code = Code::new(5, 2, gluster_erasure::Instructions::BASELINE).unwrap();
        let written = vec![7; 2 * code.stripe_bytes()];
        let mut stored = code.encode(&written, &[0, 1, 2, 3, 4]);
        stored[2].fill(1);
        stored[4][CHUNK_BYTES] ^= 1;
        let fragments: Vec<_> = stored.iter().map(Vec::as_slice).enumerate().collect();
        let mut data = Vec::new();
        assert_eq!(decode_from(&code, &fragments, BrickSet::first(4), &mut data), runs([1]));
        assert_eq!(data[..code.stripe_bytes()], written[..code.stripe_bytes()]);
    }
}
