//! Fuzzes the GFS2 metadata parsers, by reading one block as every kind.

use gfs2_format::dinode::{DINODE_BYTES, Dinode};
use gfs2_format::directory::{LEAF_BYTES, Leaf, entries, find, find_space};
use gfs2_format::log::{LogDescriptor, LogHeader};
use gfs2_format::resource_group::{RgrpHeader, RindexEntry};
use gfs2_format::xattr::attributes;
use gfs2_format::{BlockSize, Geometry, HEADER_BYTES, Superblock};
use zerocopy::FromBytes;

/// Fuzz target: pads or truncates the input to one block, and passes it to every GFS2 metadata parser.
pub fn run(input: &[u8]) {
    let Ok(superblock) = Superblock::read(input) else { return blocks(input, 4096) };
    blocks(input, superblock.block_size().bytes());
}

fn blocks(input: &[u8], block_bytes: usize) {
    let Ok(size) = BlockSize::new(block_bytes as u32) else { return };
    let geometry = Geometry::new(size);
    let mut block = input.to_vec();
    block.resize(block_bytes, 0);
    let _ = Dinode::check(&block, 1, &geometry);
    if Leaf::check(&block).is_ok() {
        names(&block[LEAF_BYTES..]);
    }
    names(&block[DINODE_BYTES..]);
    let _ = attributes(&block[HEADER_BYTES..]).map(drop).count();
    let _ = LogHeader::read(&block, 0);
    let _ = LogDescriptor::read(&block, 2048);
    if let Ok((index, rest)) = RindexEntry::read_from_prefix(&block) {
        let _ = index.check(&geometry, 1 << 20);
        let _ = RgrpHeader::check(rest, &index);
        let _ = RgrpHeader::check(&block, &index);
    }
}

fn names(bytes: &[u8]) {
    let count = entries(bytes).take_while(Result::is_ok).count();
    assert!(count <= bytes.len());
    let _ = find(bytes, b"name", 7);
    let _ = find_space(bytes, 4);
}
