//! Finds and appends zeroes with memcmp(3) and memcpy(3). In an unoptimised build, loops over bytes would take most of
//! the tests' time.

pub const ZEROES: [u8; 4096] = [0; 4096];

pub fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(ZEROES.len()).all(|chunk| *chunk == ZEROES[..chunk.len()])
}

pub fn set_size(bytes: &mut Vec<u8>, size: usize) {
    bytes.truncate(size);
    bytes.extend_from_slice(&vec![0; size - bytes.len()]);
}
