//! `restore-md` and `verify-dump`, which read the text that `dump-md` prints. Nothing is written until the
//! whole dump has been parsed.

mod tokens;

use std::io::{self, Read, Write};
use std::path::PathBuf;

use drbd_format::meta::{
    AlSize, BYTES_PER_BIT, DiskSizes, Layout, Magic, MetaFlags, SuperBlock, TooSmall, UUID_JUST_CREATED,
};

use super::create::write_activity_log;
use super::{Failed, MetaDisk, bitmap_bytes, existing_data, extension_text, is_confirmed};
use tokens::{Lexer, SyntaxError, Token};

/// The bitmap is written in chunks of this many 64-bit words.
const PIECE_WORDS: usize = 1 << 17;

/// The most `drbdmeta dump-md` text that is read for a restore: enough for an incompressible bitmap of a 16
/// TiB device.
const TEXT_BYTES_MAX: u64 = 2 << 30;

/// The parsed output of `drbdmeta dump-md`: a superblock and an out-of-sync bitmap.
#[derive(Debug)]
pub struct Dump {
    block: SuperBlock,
    layout: Layout,
    /// The out-of-sync bitmap, run-length encoded as pairs of a repeat count and a 64-bit word.
    bitmap: Vec<(u64, u64)>,
    is_too_long: bool,
}

/// Why the text from `drbdmeta dump-md` cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    #[error("Parse error in line {0}: invalid `# lockstep` field")]
    Extension(usize),
    #[error("dump is '{0}' you requested 'v08'.")]
    Version(String),
    #[error("Invalid value for bm-byte-per-bit: {0}; version 08 has {BYTES_PER_BIT}")]
    BytesPerBit(u64),
    #[error(
        "al-stripes x al-stripe-size-4k: {} blocks; must be {} to {}",
        .0.blocks(),
        AlSize::BLOCKS_MIN,
        AlSize::BLOCKS_MAX
    )]
    ActivityLogSize(AlSize),
    #[error("{}: {error}", .path.display())]
    TooSmall { path: PathBuf, error: TooSmall },
    /// A warning about the input of `restore-md` or `verify-dump` could not be printed.
    #[error("{}", super::system_text(.0))]
    Notes(io::Error),
}

/// Checks that a dump could be restored to `disk`.
///
/// # Errors
/// If the dump is invalid; the position and reason are printed.
pub fn verify_dump(disk: &MetaDisk, source: &mut dyn Read) -> Result<(), Failed> {
    let dump = parse_dump(disk, &read_text(source)?)?;
    if dump.is_too_long {
        eprintln!("Bitmap info too large, truncated!");
    }
    println!("input file parsed ok");
    Ok(())
}

/// Restores meta-data from a dump, after confirmation if valid meta-data exists.
///
/// # Errors
/// If the user declines, the dump is invalid, or on an I/O error.
pub fn restore_md(
    disk: &MetaDisk,
    source: &mut dyn Read,
    al: Option<AlSize>,
    force: bool,
) -> Result<(), Failed> {
    if disk.existing().is_some() && !is_confirmed("Valid meta-data in place, overwrite?", force) {
        return Err(Failed { status: 1 });
    }
    let text = read_text(source)?;
    let mut dump = parse_dump(disk, &text)?;
    eprintln!("reinitializing");
    if let Some(al) = al.filter(|al| *al != dump.layout.al_size()) {
        eprintln!("override activity log striping from commandline");
        dump.set_al(disk, al)?;
    }
    existing_data::check(disk, &dump.layout, force)?;
    if dump.is_too_long {
        eprintln!("Bitmap info too large, truncated!");
    }
    dump.write_bitmap(disk)?;
    // `apply-al` replays the log of a node that crashed as Primary, and must not find other data there.
    write_activity_log(disk, &dump.layout)?;
    disk.sync()?;
    disk.write_super_block(&dump.block, &dump.layout)?;
    println!("Successfully restored meta data");
    if !dump.block.flags.has(MetaFlags::CONSISTENT) && dump.block.uuids[0] & !1 != UUID_JUST_CREATED {
        eprintln!(
            "The dump's flags make this disk Inconsistent, so the peer will overwrite it. drbd-utils and earlier \
             releases dump no flags. If the disk was UpToDate, run drbdmeta's `set-gi ::::1:1` before it connects."
        );
    }
    Ok(())
}

fn read_text(source: &mut dyn Read) -> Result<String, Failed> {
    let mut bytes = Vec::new();
    source.take(TEXT_BYTES_MAX).read_to_end(&mut bytes).map_err(|error| {
        eprintln!("cannot read the dump: {}", super::system_text(&error));
        Failed { status: 20 }
    })?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn refuse(error: &DumpError) -> Failed {
    eprintln!("{error}");
    Failed { status: 10 }
}

fn parse_dump(disk: &MetaDisk, text: &str) -> Result<Dump, Failed> {
    Dump::parse(disk, text, &mut io::stdout()).map_err(|error| refuse(&error))
}

impl Dump {
    /// Parses a dump for `disk`. Warnings are written to `notes`.
    ///
    /// # Errors
    /// If the dump is malformed or does not fit the disk.
    pub fn parse(disk: &MetaDisk, text: &str, notes: &mut dyn Write) -> Result<Self, DumpError> {
        let tokens = &mut Lexer::new(text);
        tokens.word("version")?;
        let version = tokens.string()?;
        if version != "v08" {
            return Err(DumpError::Version(version));
        }
        tokens.punctuation(';')?;
        tokens.word("uuid")?;
        tokens.punctuation('{')?;
        let mut uuids = [0; 4];
        for uuid in &mut uuids {
            *uuid = tokens.hex64()?;
            tokens.punctuation(';')?;
        }
        tokens.word("flags")?;
        let flags = tokens.hex32()?;
        tokens.punctuation(';')?;
        tokens.punctuation('}')?;
        let mut la_size_sectors = tokens.setting("la-size-sect")?;
        let bytes_per_bit = tokens.setting("bm-byte-per-bit")?;
        if bytes_per_bit != u64::from(BYTES_PER_BIT) {
            return Err(DumpError::BytesPerBit(bytes_per_bit));
        }
        tokens.word("device-uuid")?;
        let device_uuid = tokens.hex64()?;
        tokens.punctuation(';')?;
        let peer_max_bio_bytes = tokens.setting("la-peer-max-bio-size")? as u32;
        let stripes = tokens.setting("al-stripes")?;
        let stripe_size_4k = tokens.setting("al-stripe-size-4k")?;
        let al = AlSize {
            stripes: u32::try_from(stripes).unwrap_or(u32::MAX),
            stripe_size_4k: u32::try_from(stripe_size_4k).unwrap_or(u32::MAX),
        };
        let layout = layout(disk, al)?;
        let usable = layout.usable_sectors;
        if la_size_sectors > usable {
            let note = format!("# la-size-sect was too big ({la_size_sectors}), truncated ({usable})!");
            writeln!(notes, "{note}").map_err(DumpError::Notes)?;
            la_size_sectors = usable;
        }
        let bytes = if la_size_sectors == 0 { 0 } else { bitmap_bytes(la_size_sectors).min(layout.bm_bytes) };
        let (bitmap, is_too_long) = read_bitmap(tokens, bytes / 8)?;
        tokens.end()?;
        let mut block = SuperBlock::fresh(&layout, device_uuid);
        block.uuids = uuids;
        block.flags = MetaFlags(flags);
        block.extension = extension_text::parse(text).map_err(DumpError::Extension)?;
        block.magic = Magic::V08;
        block.la_size_sectors = la_size_sectors;
        block.peer_max_bio_bytes = peer_max_bio_bytes;
        Ok(Self { block, layout, bitmap, is_too_long })
    }
}

fn layout(disk: &MetaDisk, al: AlSize) -> Result<Layout, DumpError> {
    if al.is_too_small() || al.is_too_large() {
        return Err(DumpError::ActivityLogSize(al));
    }
    let sizes = DiskSizes { data_bytes: disk.data_bytes, meta_bytes: disk.bytes };
    Layout::of(disk.placement, sizes, al)
        .map_err(|error| DumpError::TooSmall { path: disk.path.clone(), error })
}

/// Parses the `bm { … }` section of `drbdmeta dump-md` output into pairs of a repeat count and a 64-bit word.
/// Keeps at most `words_max` words, and also returns whether there were more.
fn read_bitmap(tokens: &mut Lexer<'_>, words_max: u64) -> Result<(Vec<(u64, u64)>, bool), DumpError> {
    const WHAT: &str = "repeat count, 16-digit hex number, or closing brace (})";
    tokens.word("bm")?;
    tokens.punctuation('{')?;
    let mut runs = Vec::new();
    let mut words = 0_u64;
    let mut is_too_long = false;
    loop {
        let (times, word) = match tokens.next() {
            Token::Punctuation('}') => return Ok((runs, is_too_long)),
            Token::Hex64(word) => (1, word),
            Token::Number(times) => {
                tokens.word("times")?;
                (times, tokens.hex64()?)
            }
            other => return Err(tokens.unexpected(WHAT, other).into()),
        };
        tokens.punctuation(';')?;
        let fits = times.min(words_max - words);
        is_too_long |= fits < times;
        words += fits;
        if fits > 0 {
            runs.push((fits, word));
        }
    }
}

impl Dump {
    fn set_al(&mut self, disk: &MetaDisk, al: AlSize) -> Result<(), Failed> {
        self.layout = layout(disk, al).map_err(|error| refuse(&error))?;
        self.block.md_size_sectors = self.layout.md_size_sectors;
        self.block.al_offset_sectors = self.layout.al_offset_sectors();
        self.block.bm_offset_sectors = self.layout.bm_offset_sectors();
        self.block.al_stripes = self.layout.al_stripes;
        self.block.al_stripe_size_4k = self.layout.al_stripe_size_4k;
        Ok(())
    }

    fn write_bitmap(&self, disk: &MetaDisk) -> Result<(), Failed> {
        let mut offset = self.layout.bm_offset_bytes;
        let mut piece = Vec::new();
        let mut put = |piece: &mut Vec<u8>| {
            // Pad the last sector with zeroes.
            piece.resize(piece.len().next_multiple_of(units::SECTOR_BYTES as usize), 0);
            disk.write_at(piece, offset)?;
            offset += piece.len() as u64;
            piece.clear();
            Ok(())
        };
        for &(times, word) in &self.bitmap {
            for _ in 0..times {
                piece.extend_from_slice(&word.to_le_bytes());
                if piece.len() == PIECE_WORDS * 8 {
                    put(&mut piece)?;
                }
            }
        }
        if piece.is_empty() { Ok(()) } else { put(&mut piece) }
    }
}
