//! Parses the entries of a dinode or a leaf. After a damaged one it finds the next by its hash, which is a checksum of the name.

use std::borrow::Cow;

use gfs2_format::directory::{DIRENT_BYTES_MIN, Dirent, NAME_BYTES_MAX, dirent_size};
use gfs2_format::{Inum, disk_hash};
use zerocopy::FromBytes;

use super::Target;

const ALIGNMENT_BYTES: usize = 8;

pub(crate) struct Entry<'a> {
    pub name: Cow<'a, [u8]>,
    pub hash: u32,
    pub target: Target,
    /// Whether the name matches the stored hash.
    pub is_confirmed: bool,
}

/// Sets `fault`, unless it is set, if anything is damaged.
pub(super) fn parse<'a>(area: &'a [u8], fault: &mut Option<String>) -> Vec<Entry<'a>> {
    let mut entries = Vec::new();
    let mut at = 0;
    let mut is_lost = false;
    while let Ok((dirent, after)) = Dirent::ref_from_prefix(&area[at..]) {
        let record = usize::from(dirent.record_bytes.get());
        let room = area.len() - at;
        let leads_on = record.is_multiple_of(ALIGNMENT_BYTES)
            && record >= size_of::<Dirent>()
            && (record == room || record + DIRENT_BYTES_MIN <= room);
        if at == 0 && dirent.inum.formal_ino == 0 && leads_on {
            at += record;
            continue;
        }
        let matches = |name: &&[u8]| dirent.hash == disk_hash(name);
        let of_length = |bytes: usize| after.get(..bytes).filter(|_| (1..=NAME_BYTES_MAX).contains(&bytes));
        let stated = of_length(dirent.name_bytes.get().into());
        let is_inside = |name: &&[u8]| leads_on && dirent_size(name.len()) <= record;
        let confirmed = stated.filter(matches);
        let name = match confirmed {
            None if !is_lost => (1..=NAME_BYTES_MAX)
                .map_while(of_length)
                .find(matches)
                .or(stated.filter(is_inside))
                // The padding, or else the high byte of the next entry's generation, is almost always zero.
                .or_else(|| of_length(after.iter().position(|byte| *byte == 0)?)),
            confirmed => confirmed,
        };
        let entry =
            name.filter(|_| dirent.inum.addr != 0).map(|name| new_entry(dirent, name, confirmed.is_some()));
        let is_sound = entry.as_ref().is_some_and(|it| it.is_confirmed && it.target.inum == dirent.inum);
        is_lost = !name.map_or(leads_on && !is_lost, |name| is_inside(&name));
        if (is_lost || !is_sound) && fault.is_none() {
            *fault = Some("an entry is damaged".to_owned());
        }
        entries.extend(entry);
        at += if is_lost { ALIGNMENT_BYTES } else { record };
    }
    entries
}

fn new_entry<'a>(dirent: &Dirent, name: &'a [u8], is_confirmed: bool) -> Entry<'a> {
    let is_forbidden = |byte: &u8| matches!(byte, b'/' | 0);
    let name: Cow<'_, [u8]> = match name.iter().any(is_forbidden) {
        true => name.iter().map(|byte| if is_forbidden(byte) { b'_' } else { *byte }).collect(),
        false => name.into(),
    };
    let is_confirmed = is_confirmed && matches!(name, Cow::Borrowed(_));
    // An entry with the number 0 would be unused.
    let inum = Inum::new(dirent.inum.formal_ino.get().max(1), dirent.inum.addr.get());
    let hash = if is_confirmed { dirent.hash.get() } else { disk_hash(&name) };
    Entry { name, hash, target: Target { inum, kind: dirent.kind.get() }, is_confirmed }
}
