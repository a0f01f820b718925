//! Lockstep's superblock fields in a meta-data dump. They are comments, so that drbdmeta still restores the dump.

use std::io::{self, Write};

use drbd_format::meta::Extension;
use units::SectorRange;

const PREFIX: &str = "# lockstep ";

pub fn write(out: &mut impl Write, extension: &Extension) -> io::Result<()> {
    if extension.is_peer_stale {
        writeln!(out, "{PREFIX}peer-stale")?;
    }
    if extension.has_differences {
        writeln!(out, "{PREFIX}differences")?;
    }
    extension
        .lost
        .iter()
        .try_for_each(|lost| writeln!(out, "{PREFIX}lost-sectors {} {}", lost.start, lost.count))
}

/// Reads the fields from the whole text of a dump. The error is the number of an invalid line.
pub fn parse(text: &str) -> Result<Extension, usize> {
    let mut extension = Extension::default();
    for (number, line) in (1..).zip(text.lines()) {
        let Some(field) = line.strip_prefix(PREFIX) else { continue };
        match field.split_whitespace().take(4).collect::<Vec<_>>()[..] {
            ["peer-stale"] => extension.is_peer_stale = true,
            ["differences"] => extension.has_differences = true,
            ["lost-sectors", start, count] if extension.lost.len() < Extension::LOST_RANGES_MAX => {
                extension.lost.push(range(start, count).ok_or(number)?);
            }
            _ => return Err(number),
        }
    }
    Ok(extension)
}

fn range(start: &str, count: &str) -> Option<SectorRange> {
    let start = start.parse::<u64>().ok()?;
    let count = u64::from(count.parse::<u32>().ok()?);
    start.checked_add(count).map(|_| SectorRange::new(start, count))
}
