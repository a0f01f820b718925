//! Numbers that all nodes derive from a name in the same way.

use crate::NodeId;

/// The longest name of a resource (`DLM_RESNAME_MAXLEN`).
pub const NAME_BYTES_MAX: usize = 64;

/// A lockspace's number on the wire, as `dlm_controld` gives it: the CRC-32 of its process group's name with the NUL.
pub fn lockspace_id(name: &str) -> u32 {
    crc32fast::hash(format!("dlm:ls:{name}\0").as_bytes())
}

/// A resource's hash (`m_hash`): Bob Jenkins' of 2006, as Linux' `jhash` has it.
pub fn name_hash(name: &[u8]) -> u32 {
    let start = 0xdead_beef_u32.wrapping_add(name.len() as u32);
    let (mut a, mut b, mut c) = (start, start, start);
    let mut rest = name;
    while !rest.is_empty() {
        let mut words = [0; 12];
        let (now, later) = rest.split_at(rest.len().min(12));
        words[..now.len()].copy_from_slice(now);
        let word = |at| u32::from_le_bytes([words[at], words[at + 1], words[at + 2], words[at + 3]]);
        (a, b, c) = (a.wrapping_add(word(0)), b.wrapping_add(word(4)), c.wrapping_add(word(8)));
        rest = later;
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

/// Who of the lockspace's members, in the order of their numbers, knows the master of a name with this hash (`dlm_hash2nodeid`).
///
/// # Panics
/// If there are no members.
pub fn directory_node(hash: u32, members: &[NodeId]) -> NodeId {
    members[(hash >> 16) as usize % members.len()]
}
