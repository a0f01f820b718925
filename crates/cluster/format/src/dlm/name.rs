//! Hashes of lockspace and resource names. Every node, including a kernel DLM, must compute identical values.

use crate::NodeId;

/// The maximum length of a resource name (`DLM_RESNAME_MAXLEN`).
pub const NAME_BYTES_MAX: usize = 64;

/// `JHASH_INITVAL`.
const SEED: u32 = 0xdead_beef;

/// A lockspace's global id, as `dlm_controld` assigns it: the CRC-32 of its CPG name, including the NUL.
pub fn lockspace_id(name: &str) -> u32 {
    crc32fast::hash(format!("dlm:ls:{name}\0").as_bytes())
}

/// The hash of a resource name (`m_hash`): Bob Jenkins' 2006 hash, compatible with Linux's `jhash`.
pub fn name_hash(name: &[u8]) -> u32 {
    let start = SEED.wrapping_add(name.len() as u32);
    let mut a = start;
    let mut b = start;
    let mut c = start;
    let mut rest = name;
    while !rest.is_empty() {
        let mut words = [0; 12];
        let (chunk, tail) = rest.split_at(rest.len().min(12));
        words[..chunk.len()].copy_from_slice(chunk);
        let word = |at| u32::from_le_bytes([words[at], words[at + 1], words[at + 2], words[at + 3]]);
        a = a.wrapping_add(word(0));
        b = b.wrapping_add(word(4));
        c = c.wrapping_add(word(8));
        rest = tail;
        if rest.is_empty() {
            c = (c ^ b).wrapping_sub(b.rotate_left(14));
            a = (a ^ c).wrapping_sub(c.rotate_left(11));
            b = (b ^ a).wrapping_sub(a.rotate_left(25));
            c = (c ^ b).wrapping_sub(b.rotate_left(16));
            a = (a ^ c).wrapping_sub(c.rotate_left(4));
            b = (b ^ a).wrapping_sub(a.rotate_left(14));
            c = (c ^ b).wrapping_sub(b.rotate_left(24));
        } else {
            for (first, second, third) in [(4, 6, 8), (16, 19, 4)] {
                a = a.wrapping_sub(c) ^ c.rotate_left(first);
                c = c.wrapping_add(b);
                b = b.wrapping_sub(a) ^ a.rotate_left(second);
                a = a.wrapping_add(c);
                c = c.wrapping_sub(b) ^ b.rotate_left(third);
                b = b.wrapping_add(a);
            }
        }
    }
    c
}

/// A resource name whose [`name_hash`] is `hash`. Each `salt` gives another.
pub fn name_with_hash(hash: u32, salt: u32) -> Vec<u8> {
    const BYTES: u32 = 12;
    // A name of one block meets only the final mix, which is undone here step by step.
    let mut a: u32 = salt;
    let mut b: u32 = 0;
    let mut c: u32 = hash;
    c = c.wrapping_add(b.rotate_left(24)) ^ b;
    for (first, second, third) in [(14, 4, 16), (25, 11, 14)] {
        b = b.wrapping_add(a.rotate_left(first)) ^ a;
        a = a.wrapping_add(c.rotate_left(second)) ^ c;
        c = c.wrapping_add(b.rotate_left(third)) ^ b;
    }
    [a, b, c].into_iter().flat_map(|word| word.wrapping_sub(SEED + BYTES).to_le_bytes()).collect()
}

/// The directory node for a name hash: the member that records the resource's master (`dlm_hash2nodeid`).
/// `members` must be sorted by node id.
///
/// # Panics
/// If `members` is empty.
pub fn directory_node(hash: u32, members: &[NodeId]) -> NodeId {
    members[(hash >> 16) as usize % members.len()]
}
