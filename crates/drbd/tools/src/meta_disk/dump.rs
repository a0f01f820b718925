//! The `dump-md` and `dstate` commands.

use std::io::{self, Write};

use drbd_format::meta::{Layout, MetaFlags, SuperBlock};
use jiff::Timestamp;

use super::locate::{Search, displaced};
use super::{Failed, MetaDisk, bitmap_bytes, extension_text, last_known};

/// Number of 64-bit words per line of the bitmap dump.
const WORDS_PER_LINE: usize = 4;

/// The bitmap is read in chunks of this size.
const PIECE_BYTES: u64 = 1 << 20;

/// Prints the meta-data in drbdmeta's text format, with `command` in the header. With `force`, unclean
/// meta-data is dumped too, but that dump cannot be restored.
///
/// # Errors
/// If there is no valid meta-data, or its activity log has not been applied.
pub fn dump_md(
    out: &mut impl Write,
    disk: &MetaDisk,
    node: &str,
    command: &str,
    force: bool,
) -> Result<(), Failed> {
    let moved = displaced(disk, Search::IfGrown, force)?.map(|found| (found.block, found.layout));
    let is_moved = moved.is_some();
    let (block, layout) = moved.map_or_else(|| disk.require_valid(), Ok)?;
    if block.needs_apply_al() {
        eprintln!("Found meta data is \"unclean\", please apply-al first");
        if !force {
            return Err(Failed { status: 1 });
        }
    }
    write!(out, "# DRBD meta data dump\n# {}\n# {node}> {command}\n#\n\n", time_text(Timestamp::now()))
        .and_then(|()| write_head(out, &block))
        .and_then(|()| if is_moved { write_former_place(out, disk) } else { Ok(()) })
        .and_then(|()| write_super_block(out, &block, &layout))
        .and_then(|()| write_bitmap(out, disk, &block, &layout))
        .and_then(|()| out.flush())
        .map_err(|error| disk.failed("dump-md", &error))
}

/// Prints the disk state that the meta-data flags imply.
///
/// # Errors
/// If there is no valid meta-data.
pub fn dstate(disk: &MetaDisk) -> Result<(), Failed> {
    let (block, _) = disk.require_valid()?;
    println!("{}", data_state(block.flags));
    Ok(())
}

fn data_state(flags: MetaFlags) -> &'static str {
    if !flags.has(MetaFlags::CONSISTENT) {
        "Inconsistent"
    } else if !flags.has(MetaFlags::WAS_UP_TO_DATE) {
        "Outdated"
    } else if flags.has(MetaFlags::PEER_OUT_DATED) {
        "UpToDate"
    } else {
        "Consistent"
    }
}

fn write_head(out: &mut impl Write, block: &SuperBlock) -> io::Result<()> {
    write!(out, "version \"v08\";\n\n")?;
    if block.needs_apply_al() {
        write!(
            out,
            "This_is_an_unclean_meta_data_dump._Don't_trust_the_bitmap.\n\
             # You should \"apply-al\" first, if you plan to restore this.\n\n"
        )?;
    }
    writeln!(out, "# md_size_sect {}", block.md_size_sectors)
}

/// Notes in the dump that the disk has grown and the meta-data was read from its old position. Like upstream,
/// prints 0 for the expected log and bitmap offsets.
fn write_former_place(out: &mut impl Write, disk: &MetaDisk) -> io::Result<()> {
    let known = disk.minor.and_then(last_known::load);
    let (bytes, path) = known.map_or((0, None), |known| (known.bytes, known.path));
    let path = path.unwrap_or_else(|| "-?-".to_owned());
    let expected = disk.placement.super_block_offset_bytes(disk.bytes).unwrap_or(0);
    write!(
        out,
        "#\n### Device seems to have been resized!\n### dumping meta data from the last known position\n\
         ### current size of {}: {} byte\n### expected position of meta data:\n\
         ## md_offset {expected}\n## al_offset 0\n## bm_offset 0\n\
         ### last known size of {path}: {bytes} byte\n### adjusted position of meta data:\n",
        disk.path.display(),
        disk.bytes,
    )
}

fn write_super_block(out: &mut impl Write, block: &SuperBlock, layout: &Layout) -> io::Result<()> {
    writeln!(out, "# md_offset {}", layout.md_offset_bytes)?;
    writeln!(out, "# al_offset {}", layout.al_offset_bytes)?;
    write!(out, "# bm_offset {}\n\n", layout.bm_offset_bytes)?;
    let [current, bitmap, history0, history1] = block.uuids;
    // drbdmeta 9 prints 0 here, which restores as Inconsistent. The activity log is not part of a dump, so the
    // flags must not call it clean: `apply-al` then initializes it, which drbdmeta's `restore-md` does not.
    let flags = block.flags.without(MetaFlags::AL_CLEAN).0;
    writeln!(
        out,
        "uuid {{\n    0x{current:016X}; 0x{bitmap:016X}; 0x{history0:016X}; 0x{history1:016X};\n    flags \
         0x{flags:08X};\n}}"
    )?;
    extension_text::write(out, &block.extension)?;
    writeln!(out, "# al-extents {};", block.al_extents)?;
    writeln!(out, "la-size-sect {};", block.la_size_sectors)?;
    writeln!(out, "bm-byte-per-bit {};", block.bytes_per_bit)?;
    writeln!(out, "device-uuid 0x{:016X};", block.device_uuid)?;
    writeln!(out, "la-peer-max-bio-size {};", block.peer_max_bio_bytes)?;
    writeln!(out, "al-stripes {};", block.al_stripes)?;
    writeln!(out, "al-stripe-size-4k {};", block.al_stripe_size_4k)
}

fn write_bitmap(
    out: &mut impl Write,
    disk: &MetaDisk,
    block: &SuperBlock,
    layout: &Layout,
) -> io::Result<()> {
    let bytes =
        if block.la_size_sectors == 0 { 0 } else { bitmap_bytes(block.la_size_sectors).min(layout.bm_bytes) };
    write!(out, "# bm-bytes {bytes};\nbm {{")?;
    let mut printer = BitmapPrinter::default();
    let mut done = 0;
    while done < bytes {
        let mut piece = vec![0; (bytes - done).min(PIECE_BYTES) as usize];
        std::os::unix::fs::FileExt::read_exact_at(&disk.file, &mut piece, layout.bm_offset_bytes + done)?;
        for line in piece.as_chunks::<{ WORDS_PER_LINE * 8 }>().0 {
            printer.line(out, line)?;
        }
        done += piece.len() as u64;
    }
    printer.finish(out)?;
    write!(out, "\n}}\n# bits-set {};\n", printer.bits_set)
}

/// Prints the bitmap four words per line. Two or more lines of one repeated 32-bit value are abbreviated as
/// `N times`.
#[derive(Default)]
struct BitmapPrinter {
    /// The consecutive lines of the bitmap dump that repeat one 32-bit value and have not been printed yet:
    /// that value, the number of lines, and the first line's number.
    run: Option<(u32, u64, u64)>,
    lines: u64,
    bits_set: u64,
}

impl BitmapPrinter {
    fn line(&mut self, out: &mut impl Write, line: &[u8]) -> io::Result<()> {
        let number = self.lines;
        self.lines += 1;
        self.bits_set += line.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>();
        let halves = line.as_chunks::<4>().0.iter().copied().map(u32::from_le_bytes);
        let halves: Vec<u32> = halves.collect();
        let uniform = halves.iter().all(|&half| half == halves[0]).then_some(halves[0]);
        match (&mut self.run, uniform) {
            (Some((repeated, lines, _)), Some(half)) if *repeated == half => {
                *lines += 1;
                return Ok(());
            }
            _ => self.finish(out)?,
        }
        match uniform {
            Some(half) => self.run = Some((half, 1, number)),
            None => {
                line_break(out, number)?;
                for [low, high] in halves.as_chunks::<2>().0 {
                    write!(out, " 0x{high:08X}{low:08X};")?;
                }
            }
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut impl Write) -> io::Result<()> {
        let Some((half, lines, first)) = self.run.take() else { return Ok(()) };
        line_break(out, first)?;
        if lines > 1 {
            return write!(out, " {} times 0x{half:08X}{half:08X};", lines * WORDS_PER_LINE as u64);
        }
        (0..WORDS_PER_LINE).try_for_each(|_| write!(out, " 0x{half:08X}{half:08X};"))
    }
}

/// Starts a line of the bitmap dump. Every eighth line is preceded by its position on the device.
fn line_break(out: &mut impl Write, number: u64) -> io::Result<()> {
    const KIB_PER_LINE: u64 = 128 * 8;
    if number.is_multiple_of(8) {
        write!(out, "\n   # at {}kB", number * KIB_PER_LINE)?;
    }
    write!(out, "\n   ")
}

/// Formats a time in UTC as drbdmeta does: `2026-11-22 08:16:25 +0000 [1795335385]`.
fn time_text(time: Timestamp) -> String {
    format!("{} +0000 [{}]", time.strftime("%Y-%m-%d %H:%M:%S"), time.as_second())
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::time_text;

    #[test]
    fn times_have_the_format_of_drbdmeta() {
        let text = |seconds: i64| time_text(Timestamp::from_second(seconds).unwrap());
        assert_eq!(text(0), "1970-01-01 00:00:00 +0000 [0]");
        assert_eq!(text(951_782_400), "2000-02-29 00:00:00 +0000 [951782400]");
        assert_eq!(text(1_795_335_385), "2026-11-22 08:16:25 +0000 [1795335385]");
    }
}
