//! Generation identifiers and flags: `get-gi`, `show-gi`, `set-gi`, `outdate`, `invalidate`, `wipe-md`.

use drbd_format::meta::{Layout, Magic, MetaFlags, SuperBlock};

use super::{Failed, MetaDisk, is_confirmed, size_text};

/// The meta-data flags in the order in which they are printed after the generation identifiers.
const SHOWN_FLAGS: [MetaFlags; 7] = [
    MetaFlags::CONSISTENT,
    MetaFlags::WAS_UP_TO_DATE,
    MetaFlags::PRIMARY_IND,
    MetaFlags::CONNECTED_IND,
    MetaFlags::FULL_SYNC,
    MetaFlags::PEER_OUT_DATED,
    MetaFlags::CRASHED_PRIMARY,
];

/// The legend that `show-gi` prints above the identifiers.
const ABOVE: &str = "
       +--<  Current data generation UUID  >-
       |               +--<  Bitmap's base data generation UUID  >-
       |               |                 +--<  younger history UUID  >-
       |               |                 |         +-<  older history  >-
       V               V                 V         V
";
const BELOW: &str = "                                                                    ^ ^ ^ ^ ^ ^ ^
                                      -<  Data consistency flag  >--+ | | | | | |
                             -<  Data was/is currently up-to-date  >--+ | | | | |
                                  -<  Node was/is currently primary  >--+ | | | |
                                  -<  Node was/is currently connected  >--+ | | |
         -<  Node was in the progress of setting all bits in the bitmap  >--+ | |
                        -<  The peer's disk was out-dated or inconsistent  >--+ |
      -<  This node was a crashed primary, and has not seen its peer since   >--+

";

/// Formats the output of `get-gi`: `CURRENT:BITMAP:HISTORY:HISTORY:`, seven flags and a newline.
pub fn line(uuids: [u64; 4], flags: MetaFlags) -> String {
    let mut text: String = uuids.iter().map(|uuid| format!("{uuid:016X}:")).collect();
    let bits: Vec<_> = SHOWN_FLAGS.iter().map(|&flag| if flags.has(flag) { "1" } else { "0" }).collect();
    text += &bits.join(":");
    text + "\n"
}

/// Formats the output of `show-gi`: the identifiers and flags with a legend.
pub fn explained(uuids: [u64; 4], flags: MetaFlags) -> String {
    let crashed = if flags.has(MetaFlags::CRASHED_PRIMARY) { "crashed " } else { "" };
    let role = if flags.has(MetaFlags::PRIMARY_IND) { "Primary" } else { "Secondary" };
    let connection = if flags.has(MetaFlags::CONNECTED_IND) { "Connected" } else { "StandAlone" };
    let data = if !flags.has(MetaFlags::CONSISTENT) {
        "Inconsistent"
    } else if !flags.has(MetaFlags::WAS_UP_TO_DATE) {
        "Outdated"
    } else {
        "UpToDate"
    };
    let full_sync = if flags.has(MetaFlags::FULL_SYNC) { ", need full sync" } else { "" };
    let peer = if flags.has(MetaFlags::PEER_OUT_DATED) { ", peer Outdated" } else { "" };
    let log = if flags.has(MetaFlags::AL_CLEAN) { "clean" } else { "need apply-al" };
    let gi = line(uuids, flags);
    format!(
        "{ABOVE}{gi}{BELOW}flags: {crashed}{role}, {connection}, {data}{full_sync}{peer}\nmeta-data: {log}\n"
    )
}

fn found(disk: &MetaDisk) -> Result<(SuperBlock, Layout), Failed> {
    disk.require_valid()
}

/// Prints the generation identifiers.
///
/// # Errors
/// If there is no valid meta-data.
pub fn get_gi(disk: &MetaDisk) -> Result<(), Failed> {
    let (block, _) = found(disk)?;
    print!("{}", line(block.uuids, block.flags));
    Ok(())
}

/// Prints the generation identifiers with a legend, and the last agreed size.
///
/// # Errors
/// If there is no valid meta-data.
pub fn show_gi(disk: &MetaDisk) -> Result<(), Failed> {
    let (block, _) = found(disk)?;
    print!("{}", explained(block.uuids, block.flags));
    if block.la_size_sectors == 0 {
        println!("zero size device -- never seen peer yet?");
    } else {
        let sectors = block.la_size_sectors;
        println!("last agreed size: {} ({sectors} sectors)", size_text(sectors >> 1));
        println!("last agreed max bio size: {} Byte", block.peer_max_bio_bytes);
    }
    Ok(())
}

/// Sets the identifiers and flags after confirmation. Empty or missing fields keep their value.
///
/// # Errors
/// If a field is invalid, there is no valid meta-data, or on an I/O error.
pub fn set_gi(disk: &MetaDisk, text: &str, force: bool) -> Result<(), Failed> {
    let (block, layout) = found(disk)?;
    let (uuids, flags) = parse(text, block.uuids, block.flags).map_err(|error| {
        eprintln!("{error}");
        Failed { status: 10 }
    })?;
    print!("previously {}", line(block.uuids, block.flags));
    print!("set GI to  {}", line(uuids, flags));
    if !is_confirmed("Write new GI to disk?", force) {
        println!("Operation canceled.");
        return Ok(());
    }
    write(disk, &SuperBlock { uuids, flags, ..block }, &layout)
}

/// An invalid field in the argument of `set-gi`.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub enum FieldError {
    #[error("'{0}' is not a number.")]
    Identifier(String),
    #[error("'{0}' is not 0 or 1.")]
    Flag(String),
}

/// Applies the colon-separated argument of `set-gi` to the given identifiers and flags.
///
/// # Errors
/// If an identifier is not hexadecimal or a flag is not 0 or 1.
pub fn parse(
    text: &str,
    mut uuids: [u64; 4],
    mut flags: MetaFlags,
) -> Result<([u64; 4], MetaFlags), FieldError> {
    let parts: Vec<&str> = text.split(':').collect();
    for (uuid, part) in uuids.iter_mut().zip(&parts).filter(|(_, part)| !part.is_empty()) {
        *uuid = u64::from_str_radix(part, 16).map_err(|_| FieldError::Identifier((*part).to_owned()))?;
    }
    for (&flag, part) in SHOWN_FLAGS.iter().zip(parts.iter().skip(4)).filter(|(_, part)| !part.is_empty()) {
        flags = match *part {
            "0" => flags.without(flag),
            "1" => flags.with(flag),
            _ => return Err(FieldError::Flag((*part).to_owned())),
        };
    }
    Ok((uuids, flags))
}

/// Marks the data as Outdated.
///
/// # Errors
/// If the data is Inconsistent (status 5), or on an I/O error.
pub fn outdate(disk: &MetaDisk) -> Result<(), Failed> {
    let (mut block, layout) = found(disk)?;
    if !block.flags.has(MetaFlags::CONSISTENT) {
        eprintln!("Device is inconsistent.");
        return Err(Failed { status: 5 });
    }
    block.flags = block.flags.without(MetaFlags::WAS_UP_TO_DATE);
    write(disk, &block, &layout)
}

/// Marks the data as Inconsistent, so that the next connection runs a full resync from the peer.
///
/// # Errors
/// If there is no valid meta-data, or on an I/O error.
pub fn invalidate(disk: &MetaDisk) -> Result<(), Failed> {
    let (mut block, layout) = found(disk)?;
    let without = block.flags.without(MetaFlags::CONSISTENT).without(MetaFlags::WAS_UP_TO_DATE);
    block.flags = without.with(MetaFlags::FULL_SYNC);
    write(disk, &block, &layout)
}

/// Like [`invalidate`], but spares the only whole copy, as the daemon does for an attached disk.
///
/// # Errors
/// As for [`ensure_other_copy`] and [`invalidate`].
pub fn invalidate_unless_only_copy(disk: &MetaDisk) -> Result<(), Failed> {
    ensure_other_copy(disk)?;
    invalidate(disk)
}

/// Checks that the disk is not known to be the only whole copy.
///
/// # Errors
/// If the peer's disk was not UpToDate when last seen and this one is consistent (status 17), or there is no valid meta-data.
pub fn ensure_other_copy(disk: &MetaDisk) -> Result<(), Failed> {
    let (block, _) = found(disk)?;
    if block.flags.has(MetaFlags::CONSISTENT) && block.extension.is_peer_stale {
        eprintln!(
            "The peer's disk was not UpToDate when it was last seen, so this may be the only whole copy. \
             To discard it anyway, run create-md."
        );
        return Err(Failed { status: 17 });
    }
    Ok(())
}

/// Erases the superblock after confirmation, which invalidates the meta-data.
///
/// # Errors
/// If the user declines, or on an I/O error.
pub fn wipe_md(disk: &MetaDisk, force: bool) -> Result<(), Failed> {
    let Some((block, layout)) = disk.existing() else {
        eprintln!("There appears to be no drbd meta data to wipe out?");
        return Ok(());
    };
    super::name_unreplicated_changes(disk, &block);
    if !is_confirmed("Do you really want to wipe out the DRBD meta data?", force) {
        println!("Operation cancelled.");
        return Err(Failed { status: 1 });
    }
    println!("Wiping meta data...");
    disk.erase_super_block(&layout)?;
    println!("DRBD meta data block successfully wiped out.");
    if let Some(minor) = disk.minor {
        super::last_known::remove(minor);
    }
    Ok(())
}

/// Prints the device UUID.
///
/// # Errors
/// If there is no valid meta-data.
pub fn read_dev_uuid(disk: &MetaDisk) -> Result<(), Failed> {
    let (block, _) = found(disk)?;
    println!("{:016X}", block.device_uuid);
    Ok(())
}

/// Sets the device UUID from hexadecimal `text`.
///
/// # Errors
/// If `text` is invalid, there is no valid meta-data, or on an I/O error.
pub fn write_dev_uuid(disk: &MetaDisk, text: &str) -> Result<(), Failed> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    let device_uuid = u64::from_str_radix(digits, 16).map_err(|_| {
        eprintln!("'{text}' is not a number of at most 16 hex digits.");
        Failed { status: 10 }
    })?;
    let (block, layout) = found(disk)?;
    write(disk, &SuperBlock { device_uuid, ..block }, &layout)
}

fn write(disk: &MetaDisk, block: &SuperBlock, layout: &Layout) -> Result<(), Failed> {
    // Unclean meta-data stays unclean: its magic number is written back unchanged.
    debug_assert!(matches!(block.magic, Magic::V08 | Magic::V84_UNCLEAN));
    disk.write_super_block(block, layout)
}

#[cfg(test)]
mod tests {
    use drbd_format::meta::MetaFlags;

    use super::{explained, line, parse};

    /// Checks how `show-gi` describes the meta-data flags. The expected texts were captured from drbdmeta
    /// 9.22.
    #[test]
    fn flags_in_words() {
        for (flags, expected) in [
            (0x00, "flags: Secondary, StandAlone, Inconsistent\nmeta-data: need apply-al\n"),
            (0x01, "flags: Secondary, StandAlone, Outdated\nmeta-data: need apply-al\n"),
            (0x31, "flags: Secondary, StandAlone, UpToDate, peer Outdated\nmeta-data: need apply-al\n"),
            (0x91, "flags: Secondary, StandAlone, UpToDate\nmeta-data: clean\n"),
            (
                0x1ff,
                "flags: crashed Primary, Connected, UpToDate, need full sync, peer Outdated\nmeta-data: clean\n",
            ),
        ] {
            let text = explained([0; 4], MetaFlags(flags));
            assert!(text.ends_with(expected), "{flags:#x}:\n{text}");
        }
    }

    #[test]
    fn empty_fields_keep_their_values() {
        let (uuids, flags) = parse("A0::7:::0:1", [1, 2, 3, 4], MetaFlags(0x11)).unwrap();
        assert_eq!(
            line(uuids, flags),
            "00000000000000A0:0000000000000002:0000000000000007:0000000000000004:1:0:1:0:0:0:0\n"
        );
        assert_eq!(parse("x", [0; 4], MetaFlags(0)).unwrap_err().to_string(), "'x' is not a number.");
        assert_eq!(parse("::::2", [0; 4], MetaFlags(0)).unwrap_err().to_string(), "'2' is not 0 or 1.");
    }
}
