//! Extended attributes and ACLs of an inode. They occupy one block, or several blocks listed in an indirect
//! block.

use gfs2_format::dinode::{Dinode, FileType, Flags};
use gfs2_format::xattr::{Namespace, VALUE_BYTES_MAX, Value, attributes, record_size};
use gfs2_format::{BlockKind, HEADER_BYTES, xattr};
use rustix::io::Errno;
use zerocopy::FromBytes;
use zerocopy::big_endian::{U32, U64};

use super::acl::{ACCESS, Acl, DEFAULT, InheritedAcls};
use super::attributes::NewInode;
use super::bmap::pointers_mut;
use crate::error::{Abort, AtBlock, Attempt};
use crate::inode::bmap::BlockMap;
use crate::transaction::Transaction;

/// The xattr name of an inode's SELinux label, without the `security.` prefix.
const LABEL: &[u8] = b"selinux";

/// Whether `setxattr` requires the attribute to exist already.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SetXattrMode {
    /// Create the attribute, or replace it if it exists.
    Any,
    /// Fail with EEXIST if the attribute exists (`XATTR_CREATE`).
    Create,
    /// Fail with ENODATA if the attribute does not exist (`XATTR_REPLACE`).
    Replace,
}

/// The position of an attribute's record on disk.
#[derive(Clone, Debug)]
struct XattrLocation {
    block: u64,
    at: usize,
    previous: Option<usize>,
    /// Addresses of the blocks that hold the value; empty if the value is stuffed.
    value_blocks: Vec<u64>,
}

/// The extended attributes of one inode, within an attempt.
pub(crate) struct Xattrs<'t, 'c> {
    tx: &'t mut Transaction<'c>,
    ino: u64,
}

impl<'t, 'c> Xattrs<'t, 'c> {
    pub fn new(tx: &'t mut Transaction<'c>, ino: u64) -> Self {
        Self { tx, ino }
    }

    /// Returns the addresses of the inode's blocks of attribute records.
    fn attribute_blocks(&mut self) -> Attempt<Vec<u64>> {
        let block = self.tx.dinode(self.ino)?;
        let dinode = Dinode::from_block(&block).at(self.ino)?;
        let first = dinode.eattr.get();
        if first == 0 {
            return Ok(Vec::new());
        }
        if !dinode.flags().contains(Flags::EA_INDIRECT) {
            return Ok(vec![first]);
        }
        let block = self.tx.block(first, BlockKind::Indirect)?;
        let pointers = <[U64]>::ref_from_prefix_with_elems(
            &block[HEADER_BYTES..],
            self.tx.core.geometry.indirect_pointers,
        );
        let pointers = pointers.map_or(&[][..], |(pointers, _)| pointers);
        Ok(pointers.iter().map(|pointer| pointer.get()).take_while(|pointer| *pointer != 0).collect())
    }

    fn find_xattr(&mut self, space: Namespace, name: &[u8]) -> Attempt<Option<XattrLocation>> {
        for addr in self.attribute_blocks()? {
            let block = self.tx.block(addr, BlockKind::Attributes)?;
            for found in attributes(&block[HEADER_BYTES..]) {
                let found = found.at(addr)?;
                if found.namespace == Some(space) && found.name == name {
                    let value_blocks = match found.value {
                        Value::Stuffed(_) => Vec::new(),
                        Value::Blocks(blocks, _) => blocks.iter().map(|block| block.get()).collect(),
                    };
                    return Ok(Some(XattrLocation {
                        block: addr,
                        at: found.offset,
                        previous: found.previous,
                        value_blocks,
                    }));
                }
            }
        }
        Ok(None)
    }

    fn read_value(&mut self, value: Value<'_>) -> Attempt<Vec<u8>> {
        let (blocks, length) = match value {
            Value::Stuffed(value) => return Ok(value.to_vec()),
            Value::Blocks(blocks, length) => (blocks, length),
        };
        let mut bytes = Vec::with_capacity(length);
        for addr in blocks {
            let block = self.tx.block(addr.get(), BlockKind::AttributeData)?;
            let rest = (length - bytes.len()).min(self.tx.core.geometry.payload_bytes);
            bytes.extend_from_slice(&block[HEADER_BYTES..][..rest]);
        }
        Ok(bytes)
    }

    /// Returns an attribute's value, or `None` if the attribute does not exist.
    pub fn xattr(&mut self, space: Namespace, name: &[u8]) -> Attempt<Option<Vec<u8>>> {
        let Some(location) = self.find_xattr(space, name)? else { return Ok(None) };
        let block = self.tx.block(location.block, BlockKind::Attributes)?;
        let found = attributes(&block[HEADER_BYTES..])
            .filter_map(Result::ok)
            .find(|found| found.offset == location.at);
        found.map(|found| self.read_value(found.value)).transpose()
    }

    /// Lists the names of the inode's attributes, including their namespace prefixes.
    pub fn xattr_names(&mut self) -> Attempt<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        for addr in self.attribute_blocks()? {
            let block = self.tx.block(addr, BlockKind::Attributes)?;
            for found in attributes(&block[HEADER_BYTES..]) {
                let found = found.at(addr)?;
                if let Some(space) = found.namespace {
                    names.push([space.prefix().as_bytes(), found.name].concat());
                }
            }
        }
        Ok(names)
    }

    fn touch_ctime(&mut self) -> Attempt<()> {
        let now = self.tx.now();
        let (dinode, _) = self.tx.modify_dinode(self.ino)?;
        if dinode.flags().contains(Flags::IMMUTABLE) || dinode.flags().contains(Flags::APPEND_ONLY) {
            return Err(Abort::Refused(Errno::PERM));
        }
        dinode.set_ctime(now);
        Ok(())
    }

    /// Stores an attribute without interpreting it. `set_xattr` handles the effect of an ACL on the mode.
    ///
    /// # Errors
    /// EEXIST, ENODATA, ERANGE, ENOSPC.
    fn put_xattr(&mut self, space: Namespace, name: &[u8], value: &[u8], how: SetXattrMode) -> Attempt<()> {
        let payload = self.tx.core.geometry.payload_bytes;
        let is_stuffed = record_size(name.len(), value.len(), 0) <= payload;
        let blocks = if is_stuffed { 0 } else { value.len().div_ceil(payload) };
        let needed = record_size(name.len(), if is_stuffed { value.len() } else { 0 }, blocks);
        if name.is_empty()
            || name.len() > xattr::NAME_BYTES_MAX
            || value.len() > VALUE_BYTES_MAX
            || needed > payload
        {
            return Err(Abort::Refused(Errno::RANGE));
        }
        match (self.find_xattr(space, name)?, how) {
            (Some(_), SetXattrMode::Create) => return Err(Abort::Refused(Errno::EXIST)),
            (None, SetXattrMode::Replace) => return Err(Abort::Refused(Errno::NODATA)),
            (Some(location), _) => self.drop_xattr(&location)?,
            (None, _) => {}
        }
        let mut pointers = Vec::new();
        for chunk in value.chunks(payload).take(blocks) {
            let addr = BlockMap::new(self.tx, self.ino).allocate_metadata(BlockKind::AttributeData)?;
            self.tx.modify(addr, BlockKind::AttributeData)?[HEADER_BYTES..][..chunk.len()]
                .copy_from_slice(chunk);
            pointers.push(U64::new(addr));
        }
        let (addr, at) = self.make_space_for_xattr(needed)?;
        let value = if is_stuffed { Value::Stuffed(value) } else { Value::Blocks(&pointers, value.len()) };
        xattr::insert(
            &mut self.tx.modify(addr, BlockKind::Attributes)?[HEADER_BYTES..],
            at,
            space,
            name,
            value,
        );
        Ok(())
    }

    fn make_space_for_xattr(&mut self, needed: usize) -> Attempt<(u64, usize)> {
        let blocks = self.attribute_blocks()?;
        for addr in &blocks {
            let block = self.tx.block(*addr, BlockKind::Attributes)?;
            if let Some(at) = xattr::find_space(&block[HEADER_BYTES..], needed).at(*addr)? {
                return Ok((*addr, at));
            }
        }
        let new = BlockMap::new(self.tx, self.ino).allocate_metadata(BlockKind::Attributes)?;
        xattr::clear(&mut self.tx.modify(new, BlockKind::Attributes)?[HEADER_BYTES..]);
        let block = self.tx.dinode(self.ino)?;
        let dinode = Dinode::from_block(&block).at(self.ino)?;
        let first = dinode.eattr.get();
        if first == 0 {
            self.tx.modify_dinode(self.ino)?.0.eattr = U64::new(new);
        } else if dinode.flags().contains(Flags::EA_INDIRECT) {
            let pointers = pointers_mut(&mut self.tx.modify(first, BlockKind::Indirect)?[HEADER_BYTES..]);
            *pointers.get_mut(blocks.len()).ok_or(Abort::Refused(Errno::NOSPC))? = U64::new(new);
        } else {
            let above = BlockMap::new(self.tx, self.ino).allocate_metadata(BlockKind::Indirect)?;
            let pointers = pointers_mut(&mut self.tx.modify(above, BlockKind::Indirect)?[HEADER_BYTES..]);
            (pointers[0], pointers[1]) = (U64::new(first), U64::new(new));
            let (dinode, _) = self.tx.modify_dinode(self.ino)?;
            dinode.eattr = U64::new(above);
            dinode.flags = U32::new((dinode.flags() | Flags::EA_INDIRECT).0);
        }
        Ok((new, 0))
    }

    fn drop_xattr(&mut self, location: &XattrLocation) -> Attempt<()> {
        BlockMap::new(self.tx, self.ino).free_blocks(&location.value_blocks, true)?;
        let block = &mut self.tx.modify(location.block, BlockKind::Attributes)?[HEADER_BYTES..];
        xattr::remove(block, location.at, location.previous);
        Ok(())
    }

    /// Sets an attribute. An access ACL also updates the mode, and is not stored if the mode expresses it
    /// fully.
    ///
    /// # Errors
    /// EEXIST, ENODATA, ERANGE, ENOSPC, EPERM; EINVAL for a malformed ACL.
    pub fn set_xattr(
        &mut self,
        space: Namespace,
        name: &[u8],
        value: &[u8],
        how: SetXattrMode,
    ) -> Attempt<()> {
        self.touch_ctime()?;
        if space != Namespace::System {
            return self.put_xattr(space, name, value, how);
        }
        let mut acl = Acl::read(value)?;
        if name == DEFAULT {
            let is_directory = Dinode::from_block(&self.tx.dinode(self.ino)?).at(self.ino)?.is_directory();
            return if is_directory {
                self.put_xattr(space, name, value, how)
            } else {
                Err(Abort::Refused(Errno::ACCESS))
            };
        }
        if name != ACCESS {
            return Err(Abort::Refused(Errno::OPNOTSUPP));
        }
        let permissions = acl.mode();
        let (dinode, _) = self.tx.modify_dinode(self.ino)?;
        dinode.mode = U32::new(dinode.mode.get() & !0o777 | permissions);
        if !acl.is_equivalent_to_mode() {
            return self.put_xattr(space, name, value, how);
        }
        match self.find_xattr(space, name)? {
            Some(location) => self.drop_xattr(&location),
            None => Ok(()),
        }
    }

    /// Removes an attribute and frees the blocks of its value.
    ///
    /// # Errors
    /// ENODATA, EPERM.
    pub fn remove_xattr(&mut self, space: Namespace, name: &[u8]) -> Attempt<()> {
        self.touch_ctime()?;
        let location = self.find_xattr(space, name)?.ok_or(Abort::Refused(Errno::NODATA))?;
        self.drop_xattr(&location)
    }

    /// Computes the mode and ACLs of a new inode from the default ACL of this directory, or from the umask if there is
    /// none.
    pub fn inherited_acls(&mut self, new: &NewInode<'_>) -> Attempt<InheritedAcls> {
        let Some(bytes) = self.xattr(Namespace::System, DEFAULT)? else {
            return Ok(InheritedAcls::none(new.mode & !new.umask));
        };
        let (access, mode) = Acl::read(&bytes)?.inherit(new.mode);
        let is_directory = FileType::from_mode(mode) == Some(FileType::Directory);
        Ok(InheritedAcls {
            mode,
            access: (!access.is_equivalent_to_mode()).then_some(access),
            default: is_directory.then_some(bytes),
        })
    }

    /// Stores the inherited access and default ACLs on a new inode.
    pub fn set_inherited_acls(&mut self, acls: &InheritedAcls) -> Attempt<()> {
        let access = acls.access.as_ref().map(Acl::to_bytes);
        for (name, value) in [(DEFAULT, &acls.default), (ACCESS, &access)] {
            if let Some(value) = value {
                self.put_xattr(Namespace::System, name, value, SetXattrMode::Any)?;
            }
        }
        Ok(())
    }

    /// Returns the inode's SELinux label, if it has one.
    pub fn label(&mut self) -> Attempt<Option<Vec<u8>>> {
        self.xattr(Namespace::Security, LABEL)
    }

    /// Stores the SELinux label of a new inode.
    pub fn init_label(&mut self, label: &[u8]) -> Attempt<()> {
        self.put_xattr(Namespace::Security, LABEL, label, SetXattrMode::Any)
    }

    /// Updates the inode's access ACL, if it has one, to match a new mode.
    pub fn chmod_acl(&mut self, mode: u32) -> Attempt<()> {
        let Some(bytes) = self.xattr(Namespace::System, ACCESS)? else { return Ok(()) };
        let mut acl = Acl::read(&bytes)?;
        acl.set_mode(mode);
        self.put_xattr(Namespace::System, ACCESS, &acl.to_bytes(), SetXattrMode::Any)
    }

    /// Frees up to `steps` attribute blocks of a deleted inode, from the end. Returns true when none are
    /// left.
    pub fn free_xattrs(&mut self, steps: u32) -> Attempt<bool> {
        let blocks = self.attribute_blocks()?;
        let kept = blocks.len().saturating_sub(steps as usize);
        for addr in &blocks[kept..] {
            let block = self.tx.block(*addr, BlockKind::Attributes)?;
            let mut freed = vec![*addr];
            for found in attributes(&block[HEADER_BYTES..]) {
                if let Value::Blocks(values, _) = found.at(*addr)?.value {
                    freed.extend(values.iter().map(|value| value.get()).filter(|value| *value != 0));
                }
            }
            BlockMap::new(self.tx, self.ino).free_blocks(&freed, true)?;
        }
        let (dinode, _) = self.tx.modify_dinode(self.ino)?;
        let first = dinode.eattr.get();
        let is_indirect = dinode.flags().contains(Flags::EA_INDIRECT);
        if kept == 0 {
            dinode.eattr = U64::ZERO;
            dinode.flags = U32::new(dinode.flags().without(Flags::EA_INDIRECT).0);
            return if is_indirect {
                BlockMap::new(self.tx, self.ino).free_blocks(&[first], true).map(|()| true)
            } else {
                Ok(true)
            };
        }
        pointers_mut(&mut self.tx.modify(first, BlockKind::Indirect)?[HEADER_BYTES..])[kept..]
            .fill(U64::ZERO);
        Ok(false)
    }
}
