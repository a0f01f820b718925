//! POSIX ACLs: their xattr encoding, their relation to the mode bits, and inheritance.

use rustix::io::Errno;
use zerocopy::little_endian::{U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::error::{Abort, Attempt};

/// The xattr name of an inode's access ACL, without the `system.` prefix.
pub(crate) const ACCESS: &[u8] = b"posix_acl_access";

/// The xattr name of a directory's default ACL, without the `system.` prefix.
pub(crate) const DEFAULT: &[u8] = b"posix_acl_default";

/// The version number that starts an encoded ACL (`POSIX_ACL_XATTR_VERSION`).
const VERSION: u32 = 2;

const USER_OBJ: u16 = 0x01;
const USER: u16 = 0x02;
const GROUP_OBJ: u16 = 0x04;
const GROUP: u16 = 0x08;
const MASK: u16 = 0x10;
const OTHER: u16 = 0x20;

/// One entry of an encoded ACL (`struct posix_acl_xattr_entry`).
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct Entry {
    tag: U16,
    permissions: U16,
    id: U32,
}

/// A validated POSIX ACL, with its entries in the order of the xattr.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Acl(Vec<Entry>);

/// The mode and ACLs that a new inode inherits from its parent directory.
#[derive(Clone, Debug)]
pub(crate) struct InheritedAcls {
    pub mode: u32,
    pub access: Option<Acl>,
    pub default: Option<Vec<u8>>,
}

impl InheritedAcls {
    pub fn none(mode: u32) -> Self {
        Self { mode, access: None, default: None }
    }
}

impl Acl {
    /// Parses an ACL from its xattr value.
    ///
    /// # Errors
    /// EINVAL if the ACL is malformed; EOPNOTSUPP if its version is unknown.
    pub fn read(bytes: &[u8]) -> Attempt<Self> {
        let invalid = || Abort::Refused(Errno::INVAL);
        let (version, rest) = U32::ref_from_prefix(bytes).map_err(|_| invalid())?;
        if *version != VERSION {
            return Err(Abort::Refused(Errno::OPNOTSUPP));
        }
        let entries = <[Entry]>::ref_from_bytes(rest).map_err(|_| invalid())?.to_vec();
        let count = |tag: u16| entries.iter().filter(|entry| entry.tag == tag).count();
        let has_names = count(USER) + count(GROUP) > 0;
        let is_valid = [USER_OBJ, GROUP_OBJ, OTHER].iter().all(|tag| count(*tag) == 1)
            && count(MASK) <= 1
            && (!has_names || count(MASK) == 1)
            && count(USER) + count(GROUP) + count(MASK) + 3 == entries.len();
        if is_valid { Ok(Self(entries)) } else { Err(invalid()) }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        [U32::new(VERSION).as_bytes(), self.0.as_bytes()].concat()
    }

    fn entry(&mut self, tag: u16) -> Option<&mut Entry> {
        self.0.iter_mut().find(|entry| entry.tag == tag)
    }

    /// Returns whether the mode bits express the whole ACL, so that it need not be stored.
    pub fn is_equivalent_to_mode(&self) -> bool {
        self.0.len() == 3
    }

    /// The tags of the entries behind the owner, group and other bits of a mode, each with its bit shift. A
    /// mask entry takes the group's place.
    fn classes(&self) -> [(u16, u32); 3] {
        let has_mask = self.0.iter().any(|entry| entry.tag == MASK);
        [(USER_OBJ, 6), (if has_mask { MASK } else { GROUP_OBJ }, 3), (OTHER, 0)]
    }

    /// The owner, group and other permission bits of the file mode that corresponds to this POSIX ACL.
    pub fn mode(&mut self) -> u32 {
        let classes = self.classes();
        classes.iter().fold(0, |mode, (tag, shift)| {
            mode | self.entry(*tag).map_or(0, |entry| u32::from(entry.permissions.get() & 7)) << shift
        })
    }

    /// Updates the owner, group (or mask) and other entries after a chmod (`__posix_acl_chmod_masq`).
    pub fn set_mode(&mut self, mode: u32) {
        for (tag, shift) in self.classes() {
            if let Some(entry) = self.entry(tag) {
                entry.permissions = U16::new((mode >> shift & 7) as u16);
            }
        }
    }

    /// Derives a new inode's access ACL and mode from this default ACL and the requested `mode`
    /// (`posix_acl_create_masq`).
    pub fn inherit(mut self, mode: u32) -> (Self, u32) {
        let permissions = self.mode() & mode;
        self.set_mode(permissions);
        (self, mode & !0o777 | permissions)
    }
}

#[cfg(test)]
mod tests {
    use super::{Acl, GROUP_OBJ, MASK, OTHER, USER, USER_OBJ};

    fn list(entries: &[(u16, u16, u32)]) -> Vec<u8> {
        let mut bytes = 2_u32.to_le_bytes().to_vec();
        for (tag, permissions, id) in entries {
            bytes.extend(tag.to_le_bytes());
            bytes.extend(permissions.to_le_bytes());
            bytes.extend(id.to_le_bytes());
        }
        bytes
    }

    const NONE: u32 = u32::MAX;

    #[test]
    fn the_mask_entry_supplies_the_group_bits() {
        let bytes = list(&[
            (USER_OBJ, 7, NONE),
            (USER, 7, 1234),
            (GROUP_OBJ, 5, NONE),
            (MASK, 7, NONE),
            (OTHER, 5, NONE),
        ]);
        let mut access = Acl::read(&bytes).unwrap();
        assert_eq!((access.mode(), access.is_equivalent_to_mode()), (0o775, false));
        assert_eq!(access.to_bytes(), bytes);
        let (mut new, mode) = access.clone().inherit(0o100_644);
        assert_eq!((mode, new.mode()), (0o100_644, 0o644));
        access.set_mode(0o700);
        assert_eq!(access.mode(), 0o700);
    }

    #[test]
    fn invalid_acls_are_rejected() {
        for bad in [
            vec![],
            vec![2, 0, 0],
            list(&[]),
            list(&[(USER_OBJ, 7, NONE), (GROUP_OBJ, 5, NONE)]),
            list(&[(USER_OBJ, 7, NONE), (USER, 7, 1), (GROUP_OBJ, 5, NONE), (OTHER, 5, NONE)]),
        ] {
            assert!(Acl::read(&bad).is_err(), "{bad:?}");
        }
    }
}
