//! Checks an inode's extended attributes, and removes those that are damaged.

use gfs2_format::dinode::{Dinode, Flags};
use gfs2_format::xattr::{self, Attribute, Namespace, Value, XattrHeader};
use gfs2_format::{BlockKind, HEADER_BYTES};
use zerocopy::big_endian::U64;
use zerocopy::{FromBytes, IntoBytes};

use crate::block_map::pointers;
use crate::draft::{Draft, Stage};
use crate::error::Result;
use crate::inode::Inode;
use crate::space::Space;

/// A pointer, and where it is stored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pointer {
    pub holder: u64,
    pub offset: usize,
    pub target: u64,
}

pub(crate) struct Xattrs<'a> {
    pub draft: &'a Draft<'a>,
    pub space: &'a Space,
    pub allows_trusted: bool,
}

impl Xattrs<'_> {
    /// Returns the pointers to the inode's attribute blocks, each before those in its target. It stops at a block that has
    /// been claimed, because that is another inode's to repair.
    pub fn check(&self, inode: &mut Inode<&mut [u8]>) -> Result<Vec<Pointer>> {
        let first = inode.dinode().eattr.get();
        let mut found = Vec::new();
        let block = if first == 0 { Vec::new() } else { self.read(first)? };
        let own =
            Pointer { holder: inode.addr(), offset: std::mem::offset_of!(Dinode, eattr), target: first };
        let is_indirect = match BlockKind::of(&block) {
            Some(BlockKind::Attributes) => {
                self.check_records(inode, own, block, &mut found).map(|()| false)?
            }
            Some(BlockKind::Indirect) => self.check_indirect(inode, own, &block, &mut found)?,
            _ => false,
        };
        if found.is_empty() && first != 0 {
            inode.dinode_mut().eattr.set(0);
            inode.note(format!("block {first} has no extended attributes; they are lost"));
        }
        let flags = inode.dinode().flags().without(Flags::EA_INDIRECT);
        let flags = if is_indirect { flags | Flags::EA_INDIRECT } else { flags };
        inode.correct("di_flags", |dinode| &mut dinode.flags, flags.0.into());
        Ok(found)
    }

    fn read(&self, addr: u64) -> Result<Vec<u8>> {
        if self.space.marked(addr).is_some() { self.draft.read(addr) } else { Ok(Vec::new()) }
    }

    /// Returns whether the block leads to any attributes. If not, it may be a part of some file's block map.
    fn check_indirect(
        &self,
        inode: &mut Inode<&mut [u8]>,
        own: Pointer,
        block: &[u8],
        found: &mut Vec<Pointer>,
    ) -> Result<bool> {
        let stored = Vec::from_iter(pointers(&block[HEADER_BYTES..]).iter().filter(|pointer| **pointer != 0));
        let mut kept: Vec<(U64, Vec<u8>)> = Vec::new();
        for pointer in &stored {
            let records = self.read(pointer.get())?;
            if BlockKind::of(&records) == Some(BlockKind::Attributes)
                && kept.iter().all(|(seen, _)| seen != *pointer)
            {
                kept.push((**pointer, records));
            }
        }
        // The kernel leaves an empty one if it is interrupted while it frees the attributes.
        if kept.is_empty() && !(stored.is_empty() && inode.has_flag(Flags::EA_INDIRECT)) {
            return Ok(false);
        }
        found.push(own);
        if self.space.is_claimed(own.target) {
            return Ok(true);
        }
        let list = Vec::from_iter(kept.iter().map(|(pointer, _)| *pointer));
        if list.len() < stored.len() || !block[HEADER_BYTES..].starts_with(list.as_bytes()) {
            inode
                .note(format!("block {} has bad pointers to extended attributes; removing them", own.target));
            self.draft.write(
                Stage::InPlace,
                own.target,
                &[&block[..HEADER_BYTES], list.as_bytes()].concat(),
            )?;
        }
        for ((pointer, records), offset) in kept.into_iter().zip((HEADER_BYTES..).step_by(size_of::<U64>())) {
            self.check_records(
                inode,
                Pointer { holder: own.target, offset, target: pointer.get() },
                records,
                found,
            )?;
        }
        Ok(true)
    }

    fn check_records(
        &self,
        inode: &mut Inode<&mut [u8]>,
        own: Pointer,
        mut block: Vec<u8>,
        found: &mut Vec<Pointer>,
    ) -> Result {
        found.push(own);
        if self.space.is_claimed(own.target) {
            return Ok(());
        }
        let is_sound = |attribute: std::result::Result<Attribute<'_>, _>| {
            attribute.map_or(Ok(false), |it| self.is_sound(&it))
        };
        if xattr::attributes(&block[HEADER_BYTES..])
            .map(is_sound)
            .collect::<Result<Vec<_>>>()?
            .contains(&false)
        {
            inode.note(format!("block {} has damaged extended attributes; removing them", own.target));
            block =
                [BlockKind::Attributes.header(0).as_bytes(), &self.salvage(&block[HEADER_BYTES..])?].concat();
            self.draft.write(Stage::InPlace, own.target, &block)?;
        }
        for attribute in xattr::attributes(&block[HEADER_BYTES..]).flatten() {
            let Value::Blocks(blocks, _) = attribute.value else { continue };
            let first = HEADER_BYTES
                + attribute.offset
                + size_of::<XattrHeader>()
                + attribute.name.len().next_multiple_of(8);
            let places = blocks.iter().zip((first..).step_by(size_of::<U64>()));
            found.extend(places.map(|(pointer, offset)| Pointer {
                holder: own.target,
                offset,
                target: pointer.get(),
            }));
        }
        Ok(())
    }

    fn is_sound(&self, attribute: &Attribute<'_>) -> Result<bool> {
        if let Value::Blocks(blocks, bytes) = attribute.value {
            let kinds = blocks.iter().map(|pointer| Ok(BlockKind::of(&self.read(pointer.get())?)));
            let are_values =
                kinds.collect::<Result<Vec<_>>>()?.iter().all(|kind| *kind == Some(BlockKind::AttributeData));
            if !are_values || blocks.len() < bytes.div_ceil(self.draft.geometry().payload_bytes) {
                return Ok(false);
            }
        }
        let is_allowed = self.allows_trusted || attribute.namespace != Some(Namespace::Trusted);
        Ok(attribute.namespace.is_none() || is_allowed && !attribute.name.is_empty())
    }

    /// Returns a record area with the sound attributes of a damaged one.
    fn salvage(&self, mut rest: &[u8]) -> Result<Vec<u8>> {
        let mut area = vec![0; rest.len()];
        xattr::clear(&mut area);
        while let Ok((header, _)) = XattrHeader::read_from_prefix(rest) {
            // As the last record of an area, it is judged without its own length and flags.
            let last = XattrHeader { record_bytes: (rest.len() as u32).into(), flags: 1, ..header };
            let alone = [last.as_bytes(), &rest[size_of::<XattrHeader>()..]].concat();
            let attribute = xattr::attributes(&alone).flatten().next();
            let used = attribute.map_or(0, |it| match it.value {
                Value::Stuffed(value) => xattr::record_size(it.name.len(), value.len(), 0),
                Value::Blocks(blocks, _) => xattr::record_size(it.name.len(), 0, blocks.len()),
            });
            if let Some(attribute @ Attribute { namespace: Some(namespace), .. }) = attribute
                && self.is_sound(&attribute)?
                && let Ok(Some(at)) = xattr::find_space(&area, used)
            {
                xattr::insert(&mut area, at, namespace, attribute.name, attribute.value);
            }
            let stated = header.record_bytes.get() as usize;
            let is_valid =
                stated.is_multiple_of(8) && (size_of::<XattrHeader>()..=rest.len()).contains(&stated);
            rest = &rest[if is_valid {
                stated
            } else if used > 0 {
                used
            } else {
                rest.len()
            }..];
        }
        Ok(area)
    }
}
