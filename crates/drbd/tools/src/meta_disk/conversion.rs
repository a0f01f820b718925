//! Meta-data of DRBD 0.7 or 9 where version 08 is to be: `create-md` converts them, or writes fresh ones.
//!
//! Upstream: `check_internal_md_flavours`, `check_external_md_flavours` and `wipe_after_convert` of drbdmeta.

use std::os::unix::fs::FileExt;

use drbd_format::meta::{Former, Layout, Placement, SUPER_BLOCK_BYTES, SuperBlock};

use super::{Failed, MetaDisk, is_confirmed};

/// Version 07 had its superblock that far before the end, below its activity log and bitmap.
const FIXED_SIZE_BYTES: u64 = 128 << 20;

/// What was found.
#[derive(Debug)]
pub struct Foreign {
    former: Former,
    offset_bytes: u64,
    /// At a place where version 08 has none.
    is_fixed_size: bool,
}

/// Meta-data of another version, if there are any.
pub fn find(disk: &MetaDisk) -> Option<Foreign> {
    let at = |offset_bytes: u64| {
        let mut bytes = [0; SUPER_BLOCK_BYTES];
        disk.file.read_exact_at(&mut bytes, offset_bytes).ok()?;
        Some((Former::decode(&bytes)?, offset_bytes))
    };
    let is_internal = disk.placement == Placement::Internal;
    let fixed = (disk.bytes & !4095).checked_sub(FIXED_SIZE_BYTES).filter(|_| is_internal);
    // Above its superblock lay the activity log; that of the others is below it.
    let fixed = fixed.and_then(at).filter(|(former, _)| former.block.al_offset_sectors > 0);
    let is_fixed_size = fixed.is_some();
    let (former, offset_bytes) =
        fixed.or_else(|| at(disk.placement.super_block_offset_bytes(disk.bytes).ok()?))?;
    Some(Foreign { former, offset_bytes, is_fixed_size })
}

impl Foreign {
    /// Asks a person what is to become of them. Some: they are to be converted to this, which has yet to get its
    /// positions. None: they are to be replaced.
    ///
    /// # Errors
    /// Neither is wanted.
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

    /// Removes the former superblock if the new one is at another place: two would be one too many.
    pub fn wipe(&self, disk: &MetaDisk, layout: &Layout) -> Result<(), Failed> {
        if self.offset_bytes == layout.md_offset_bytes {
            return Ok(());
        }
        disk.write_at(&[0; SUPER_BLOCK_BYTES], self.offset_bytes)?;
        disk.sync()
    }
}
