//! Tests of `drbdadm invalidate` on a disk that is not attached.

use std::os::unix::fs::FileExt;

use drbd_format::meta::{Layout, MetaFlags, Placement, SuperBlock};
use drbd_tools::meta_disk::MetaDisk;
use drbd_tools::meta_disk::generations::invalidate_unless_only_copy;
use tempfile::NamedTempFile;

const BYTES: u64 = 1 << 20;

#[test]
fn the_only_whole_copy_is_spared() {
    for is_peer_stale in [false, true] {
        let image = NamedTempFile::new().unwrap();
        let layout = Layout::internal(BYTES).unwrap();
        let mut block = SuperBlock::fresh(&layout, 7);
        block.flags = block.flags.with(MetaFlags::CONSISTENT);
        block.extension.is_peer_stale = is_peer_stale;
        image.as_file().write_all_at(&block.encode(), layout.md_offset_bytes).unwrap();

        let disk = MetaDisk::open(image.path(), Placement::Internal, None).unwrap();
        assert_eq!(invalidate_unless_only_copy(&disk).is_err(), is_peer_stale);

        let mut bytes = [0; 4096];
        image.as_file().read_exact_at(&mut bytes, layout.md_offset_bytes).unwrap();
        let flags = SuperBlock::decode(&bytes).unwrap().flags;
        assert_eq!(flags.has(MetaFlags::CONSISTENT), is_peer_stale);
    }
}
