use proptest::prelude::{Just, Strategy, any, proptest};
use proptest::sample::subsequence;
use proptest::test_runner::Config;

use super::{CHUNK_BYTES, Code, Instructions, field};

/// Element `index` of a bit-sliced chunk.
fn element(chunk: &[u8], index: usize) -> u8 {
    (0..8).map(|plane| (chunk[plane * 64 + index / 8] >> (index % 8) & 1) << plane).sum()
}

/// Bricks, redundancy, two stripes, and the surviving bricks in any order.
fn cases() -> impl Strategy<Value = (usize, usize, Vec<u8>, Vec<usize>)> {
    (2..=16usize).prop_flat_map(|data| (Just(data), 1..data)).prop_flat_map(|(data, redundancy)| {
        let bricks = data + redundancy;
        let stripes = proptest::collection::vec(any::<u8>(), 2 * data * CHUNK_BYTES);
        let survivors = subsequence((0..bricks).collect::<Vec<_>>(), data).prop_shuffle();
        (Just(bricks), Just(redundancy), stripes, survivors)
    })
}

proptest! {
    #![proptest_config(Config::with_cases(48))]

    #[test]
    fn every_instruction_set_agrees_with_the_scalar_one_and_decodes_any_fragments(
        (bricks, redundancy, stripes, survivors) in cases()
    ) {
        let expected = Code::new(bricks, redundancy, Instructions::SCALAR).unwrap().encode(&stripes, &survivors);
        for instructions in Instructions::supported() {
            let code = Code::new(bricks, redundancy, instructions).unwrap();
            assert!(code.encode(&stripes, &survivors) == expected, "{instructions:?}");
            let fragments: Vec<_> = survivors.iter().copied().zip(expected.iter().map(Vec::as_slice)).collect();
            let mut decoded = Vec::new();
            code.decode(&fragments, &mut decoded);
            assert!(decoded == stripes, "{instructions:?}");
        }
    }

    #[test]
    fn a_fragment_is_the_value_of_the_stripes_polynomial((bricks, redundancy, stripes, survivors) in cases()) {
        let code = Code::new(bricks, redundancy, Instructions::SCALAR).unwrap();
        let stripe = &stripes[..code.stripe_bytes()];
        let brick = survivors[0];
        let fragment = code.encode(stripe, &[brick]).remove(0);
        for index in 0..CHUNK_BYTES {
            let horner = |sum, chunk| field::multiply(sum, brick as u8 + 1) ^ element(chunk, index);
            assert_eq!(element(&fragment, index), stripe.chunks(CHUNK_BYTES).fold(0, horner));
        }
    }
}

#[test]
fn impossible_sets_are_refused() {
    for (bricks, redundancy) in [(3, 0), (2, 1), (4, 2), (2, 3), (18, 1)] {
        assert!(Code::new(bricks, redundancy, Instructions::SCALAR).is_none(), "{bricks}, {redundancy}");
    }
}
