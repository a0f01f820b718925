//! Detects meta-data of DRBD 0.7 or 9, which `create-md` converts to format v08 or replaces.
//!
//! Upstream: `check_internal_md_flavours`, `check_external_md_flavours` and `wipe_after_convert` of drbdmeta.

use std::os::unix::fs::FileExt;

use drbd_format::meta::{ConvertedSuperBlock, Layout, Placement, SUPER_BLOCK_BYTES, SuperBlock};

use super::{Failed, MetaDisk, is_confirmed};

/// Distance of format v07's superblock from the end of the disk. Its activity log and bitmap follow it.
const FIXED_SIZE_BYTES: u64 = 128 << 20;

/// Meta-data of another DRBD version found on the disk.
#[derive(Debug)]
pub struct ForeignMetaData {
    former: ConvertedSuperBlock,
    offset_bytes: u64,
    /// The meta-data has v07's fixed-size internal layout, at a position that v08 does not use.
    is_fixed_size: bool,
}

/// Looks for meta-data of another DRBD version.
pub fn find(disk: &MetaDisk) -> Option<ForeignMetaData> {
    let at = |offset_bytes: u64| {
        let mut bytes = [0; SUPER_BLOCK_BYTES];
        disk.file.read_exact_at(&mut bytes, offset_bytes).ok()?;
        Some((ConvertedSuperBlock::decode(&bytes)?, offset_bytes))
    };
    let is_internal = disk.placement == Placement::Internal;
    let fixed = (disk.bytes & !4095).checked_sub(FIXED_SIZE_BYTES).filter(|_| is_internal);
    // In the fixed-size layout the activity log follows the superblock; in the other layouts it precedes it.
    let fixed = fixed.and_then(at).filter(|(former, _)| former.block.al_offset_sectors > 0);
    let is_fixed_size = fixed.is_some();
    let (former, offset_bytes) =
        fixed.or_else(|| at(disk.placement.super_block_offset_bytes(disk.bytes).ok()?))?;
    Some(ForeignMetaData { former, offset_bytes, is_fixed_size })
}

impl ForeignMetaData {
    /// Asks whether to convert or replace the meta-data. To convert, returns the new superblock without its
    /// offsets; to replace, returns `None`.
    ///
    /// # Errors
    /// If the user declines both.
    pub fn ask(&self, disk: &MetaDisk, force: bool) -> Result<Option<SuperBlock>, Failed> {
        let version = self.former.version;
        if disk.placement == Placement::Internal {
            let size = if self.is_fixed_size { "fixed-size" } else { "flexible-size" };
            eprintln!(
                "You want me to create a v08 style flexible-size internal meta data block.\n\
                 There appears to be a {version} {size} internal meta data block\n\
                 already in place on {} at byte offset {}",
                disk.path.display(),
                self.offset_bytes
            );
        }
        if is_confirmed(&format!("Valid {version} meta-data found, convert to v08?"), force) {
            if version == "v07" {
                println!("Converting meta data...");
            }
            return Ok(Some(self.former.block.clone()));
        }
        let question = format!(
            "So you want me to replace the {version} meta-data\nwith newly initialized v08 meta-data?"
        );
        if is_confirmed(&question, force) {
            return Ok(None);
        }
        println!("Operation cancelled.");
        Err(Failed { status: 1 })
    }

    /// Erases the superblock of the other DRBD version's meta-data, unless the new superblock has overwritten
    /// it.
    pub fn wipe(&self, disk: &MetaDisk, layout: &Layout) -> Result<(), Failed> {
        if self.offset_bytes == layout.md_offset_bytes {
            return Ok(());
        }
        disk.write_at(&[0; SUPER_BLOCK_BYTES], self.offset_bytes)?;
        disk.sync()
    }
}
