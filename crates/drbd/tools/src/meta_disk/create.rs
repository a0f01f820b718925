//! `create-md`: writes new meta-data to a disk.

use drbd_format::activity_log::Transaction;
use drbd_format::meta::{AlSize, DiskSizes, Layout, Placement, SuperBlock, TooSmall};

use super::check_resize::move_to_the_end;
use super::conversion::{self, ForeignMetaData};
use super::locate::{Search, at_last_known, displaced};
use super::{
    Failed, MetaDisk, bitmap_bytes, existing_data, is_confirmed, name_unreplicated_changes, size_text,
};

/// Zeroes are written in chunks of this size.
const PIECE_BYTES: u64 = 1 << 20;

/// Creates meta-data with the default activity log, after confirmation if that would overwrite anything.
///
/// An existing device UUID is kept. If the user agrees, meta-data of another version is converted and that of
/// a grown disk is moved instead. `era2013` selects the messages of drbdmeta's 2013 release.
///
/// # Errors
/// If the user declines, existing data would be destroyed, or on an I/O error.
pub fn create_md(disk: &MetaDisk, force: bool, era2013: bool) -> Result<(), Failed> {
    NewMetaData { force, era2013, al: AlSize::DEFAULT, peer_max_bio_bytes: 0 }.create(disk)
}

#[derive(Clone, Copy, Debug)]
pub struct NewMetaData {
    /// Do not ask for confirmation.
    pub force: bool,
    /// Print the messages of drbdmeta's 2013 release.
    pub era2013: bool,
    /// Size of the activity log.
    pub al: AlSize,
    /// The largest request that the peer is assumed to accept; 0 if unknown.
    pub peer_max_bio_bytes: u32,
}

impl NewMetaData {
    /// Creates the meta-data as described for [`create_md`].
    ///
    /// # Errors
    /// If the user declines, existing data would be destroyed, or on an I/O error.
    pub fn create(self, disk: &MetaDisk) -> Result<(), Failed> {
        create(disk, self)
    }
}

fn create(disk: &MetaDisk, wanted: NewMetaData) -> Result<(), Failed> {
    let NewMetaData { force, era2013, al, peer_max_bio_bytes } = wanted;
    let layout = new_layout(disk, al).map_err(|too_small| {
        eprintln!("{}: {too_small}", disk.path.display());
        Failed { status: 10 }
    })?;
    let former = disk.existing();
    match &former {
        Some((block, former)) => {
            name_unreplicated_changes(disk, block);
            ask_to_overwrite(disk, former, force)?;
        }
        None if force => {}
        None => {
            if let Some(found) = displaced(disk, Search::IfGrown, false)?
                && is_confirmed("Move internal meta data from last-known position?\n", false)
            {
                existing_data::check(disk, &layout, force)?;
                return move_to_the_end(disk, found);
            }
        }
    }
    let replaced = at_last_known(disk);
    if former.is_none()
        && let Some(replaced) = &replaced
    {
        name_unreplicated_changes(disk, &replaced.block);
    }
    let foreign = if former.is_none() { conversion::find(disk) } else { None };
    if let Some(foreign) = &foreign
        && let Some(block) = foreign.ask(disk, force)?
    {
        return convert(disk, foreign, block, force);
    }
    existing_data::check(disk, &layout, force)?;
    let device_uuid = match former.map(|(block, _)| block.device_uuid) {
        Some(uuid) if uuid != 0 => uuid,
        _ => random_uuid()?,
    };
    if era2013 {
        println!("Writing meta data...");
    }
    if let Some(replaced) = &replaced {
        disk.erase_super_block(&replaced.layout)?;
    }
    println!("initializing activity log");
    write_activity_log(disk, &layout)?;
    // The 2013 release left the bitmap uninitialized. Clearing it suits both, because the first handshake
    // sets it.
    let bitmap_bytes = bitmap_bytes(disk.data_bytes / units::SECTOR_BYTES).min(layout.bm_bytes);
    if era2013 {
        println!("NOT initialized bitmap");
    } else {
        eprintln!("initializing bitmap ({}) to all zero", size_text(bitmap_bytes >> 10));
    }
    write_zeroes(disk, layout.bm_offset_bytes, bitmap_bytes)?;
    if !era2013 {
        println!("Writing meta data...");
    }
    // The superblock makes the meta-data valid, so everything else must be durable first.
    disk.sync()?;
    let block = SuperBlock { peer_max_bio_bytes, ..SuperBlock::fresh(&layout, device_uuid) };
    disk.write_super_block(&block, &layout)?;
    if let Some(foreign) = foreign {
        foreign.wipe(disk, &layout)?;
    }
    println!("New drbd meta data block successfully created.");
    if era2013 {
        println!("success");
    }
    Ok(())
}

/// Converts the superblock of another DRBD meta-data version to format v08, on disk. The activity log and the
/// bitmap are not changed.
fn convert(disk: &MetaDisk, foreign: &ForeignMetaData, block: SuperBlock, force: bool) -> Result<(), Failed> {
    let al = AlSize { stripes: block.al_stripes, stripe_size_4k: block.al_stripe_size_4k };
    let layout = new_layout(disk, al).map_err(|too_small| {
        eprintln!("{}: {too_small}", disk.path.display());
        Failed { status: 10 }
    })?;
    existing_data::check(disk, &layout, force)?;
    println!("Writing meta data...");
    let device_uuid = if block.device_uuid == 0 { random_uuid()? } else { block.device_uuid };
    let block = SuperBlock {
        device_uuid,
        md_size_sectors: layout.md_size_sectors,
        al_offset_sectors: layout.al_offset_sectors(),
        bm_offset_sectors: layout.bm_offset_sectors(),
        ..block
    };
    disk.write_super_block(&block, &layout)?;
    foreign.wipe(disk, &layout)?;
    println!("New drbd meta data block successfully created.");
    Ok(())
}

fn new_layout(disk: &MetaDisk, al: AlSize) -> Result<Layout, TooSmall> {
    let sizes = DiskSizes { data_bytes: disk.data_bytes, meta_bytes: disk.bytes };
    Layout::of(disk.placement, sizes, al)
}

fn ask_to_overwrite(disk: &MetaDisk, former: &Layout, force: bool) -> Result<(), Failed> {
    let question = if disk.placement == Placement::Internal {
        eprintln!(
            "You want me to create a v08 style flexible-size internal meta data block.\nThere appears to be a v08 \
             flexible-size internal meta data block\nalready in place on {} at byte offset {}",
            disk.path.display(),
            former.md_offset_bytes
        );
        "Do you really want to overwrite the existing meta-data?"
    } else {
        "Valid meta data seems to be in place.\nDo you really want to overwrite?"
    };
    if is_confirmed(question, force) {
        return Ok(());
    }
    println!("Operation cancelled.");
    Err(Failed { status: 1 })
}

fn random_uuid() -> Result<u64, Failed> {
    getrandom::u64().map_err(|error| {
        eprintln!("cannot generate a device UUID: {error}");
        Failed { status: 10 }
    })
}

pub fn write_activity_log(disk: &MetaDisk, layout: &Layout) -> Result<(), Failed> {
    let block = Transaction::initialized().encode();
    let blocks = layout.al_bytes / block.len() as u64;
    let log: Vec<u8> = (0..blocks).flat_map(|_| block).collect();
    disk.write_at(&log, layout.al_offset_bytes)
}

fn write_zeroes(disk: &MetaDisk, mut offset: u64, mut bytes: u64) -> Result<(), Failed> {
    let zeroes = vec![0; PIECE_BYTES as usize];
    while bytes > 0 {
        let piece = bytes.min(PIECE_BYTES);
        disk.write_at(&zeroes[..piece as usize], offset)?;
        offset += piece;
        bytes -= piece;
    }
    Ok(())
}
