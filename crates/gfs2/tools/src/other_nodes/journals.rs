//! Finds a journal that was not closed by an unmount.

use std::ops::Range;

use gfs2_format::log::{LogHeader, UNMOUNT};

use gfs2_reader::{Inode, Reader};

/// The most blocks that one search for a log header reads. It exceeds a transaction in a journal of the default size.
const SEARCH_BLOCKS_MAX: usize = 1 << 15;

/// The most journals that are examined, however many a damaged index names.
const JOURNALS_MAX: u32 = 64;

/// Returns the name of the first dirty journal. One that cannot be read counts as clean, because nothing could mount it.
pub fn first_dirty(reader: &Reader<'_>) -> Option<String> {
    let names = (0..JOURNALS_MAX).map(|jid| format!("journal{jid}"));
    let mut journals =
        names.map_while(|name| Some((reader.system_file(&format!("jindex/{name}")).ok()?, name)));
    let is_dirty =
        |journal: &Inode| head(reader, journal).is_some_and(|head| head.flags.get() & UNMOUNT == 0);
    journals.find(|(journal, _)| is_dirty(journal)).map(|(_, name)| name)
}

/// Finds the newest log header by bisection. Sequence numbers rise up to it, and are lower than the first one after it.
fn head(reader: &Reader<'_>, journal: &Inode) -> Option<LogHeader> {
    let mut end = u32::try_from(journal.dinode.size.get() >> reader.geometry.block.shift()).ok()?;
    let (mut at, mut newest) = first_header(reader, journal, 0..end)?;
    while end - at > 1 {
        let middle = at + (end - at) / 2;
        match first_header(reader, journal, middle..end) {
            Some((place, header)) if header.sequence.get() > newest.sequence.get() => {
                (at, newest) = (place, header)
            }
            _ => end = middle,
        }
    }
    Some(newest)
}

fn first_header(reader: &Reader<'_>, journal: &Inode, places: Range<u32>) -> Option<(u32, LogHeader)> {
    let read = |at: u32| Some((at, reader.block(reader.map(journal, at.into()).ok()??).ok()?));
    let mut blocks = places.take(SEARCH_BLOCKS_MAX).map_while(read);
    blocks.find_map(|(at, block)| Some((at, LogHeader::read(&block, at).ok()?)))
}
