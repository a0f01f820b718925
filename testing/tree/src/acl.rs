//! Encodes and decodes POSIX ACLs in the kernel's little-endian xattr format (`posix_acl_xattr_header`).

/// The xattr name of a file's access ACL.
pub const ACCESS: &str = "system.posix_acl_access";

/// The xattr name of a directory's default ACL, which new files inherit.
pub const DEFAULT: &str = "system.posix_acl_default";

const VERSION: u32 = 2;

/// The on-disk tag and the setfacl(1) letter of each `Tag`.
const TAGS: [(u16, &str); 6] = [(0x01, "u"), (0x02, "u"), (0x04, "g"), (0x08, "g"), (0x10, "m"), (0x20, "o")];

/// The ID stored in entries that name no user or group (`ACL_UNDEFINED_ID`).
const UNDEFINED_ID: u32 = u32::MAX;

/// The kind of an ACL entry. An ACL's entries must be in this order.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tag {
    /// The file's owner (`ACL_USER_OBJ`).
    Owner = 0,
    /// A user named by ID (`ACL_USER`).
    User = 1,
    /// The file's group (`ACL_GROUP_OBJ`).
    OwningGroup = 2,
    /// A group named by ID (`ACL_GROUP`).
    Group = 3,
    /// The upper bound on the permissions of named users and all groups (`ACL_MASK`).
    Mask = 4,
    /// All processes that match no other entry (`ACL_OTHER`).
    Others = 5,
}

/// Encodes an ACL from entries of tag, ID and `rwx` bits. The ID is used only for named users and groups.
pub fn encode(entries: &[(Tag, u32, u16)]) -> Vec<u8> {
    let mut list = VERSION.to_le_bytes().to_vec();
    for (tag, id, bits) in entries {
        let id = if matches!(tag, Tag::User | Tag::Group) { *id } else { UNDEFINED_ID };
        list.extend_from_slice(&TAGS[*tag as usize].0.to_le_bytes());
        list.extend_from_slice(&bits.to_le_bytes());
        list.extend_from_slice(&id.to_le_bytes());
    }
    list
}

/// Formats an encoded ACL in the syntax of setfacl(1). Returns `None` if it is malformed.
pub fn text(list: &[u8]) -> Option<String> {
    let entries = list.strip_prefix(&VERSION.to_le_bytes())?;
    let entries = entries.chunks(8).map(|entry| {
        let entry: &[u8; 8] = entry.try_into().ok()?;
        let [tag, bits] = [[entry[0], entry[1]], [entry[2], entry[3]]].map(u16::from_le_bytes);
        let id = u32::from_le_bytes([entry[4], entry[5], entry[6], entry[7]]);
        let letter = TAGS.iter().find(|(known, _)| *known == tag)?.1;
        let id = if id == UNDEFINED_ID { String::new() } else { id.to_string() };
        let letters = [(4, 'r'), (2, 'w'), (1, 'x')];
        let bits: String =
            letters.iter().map(|(bit, letter)| if bits & bit != 0 { *letter } else { '-' }).collect();
        Some(format!("{letter}:{id}:{bits}"))
    });
    Some(entries.collect::<Option<Vec<_>>>()?.join(","))
}

#[cfg(test)]
mod tests {
    use super::{Tag, encode, text};

    #[test]
    fn as_setfacl_writes_it() {
        let list = encode(&[
            (Tag::Owner, 0, 6),
            (Tag::User, 1234, 6),
            (Tag::OwningGroup, 0, 4),
            (Tag::Mask, 0, 6),
            (Tag::Others, 0, 0),
        ]);
        assert_eq!(text(&list).as_deref(), Some("u::rw-,u:1234:rw-,g::r--,m::rw-,o::---"));
        assert_eq!(text(b"green"), None);
    }
}
