//! The workload's operations on extended attributes.

use gluster_client::Errno;

use super::blocks::number;
use super::history::{Id, Key, NOTHING, Value};
use super::mount::{Found, Mount};

/// The xattrs that simulated applications use. Each holds the number of the operation that set it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Attribute {
    User,
    /// The access ACL of a simulated file. Bricks refuse it on link files, so a migration copies it last.
    /// Unlike a real file system, a simulated disk does not update the mode from it.
    Acl,
}

impl Attribute {
    pub const ALL: [Self; 2] = [Self::User, Self::Acl];

    pub const fn name(self) -> &'static str {
        match self {
            Self::User => "user.tag",
            Self::Acl => "system.posix_acl_access",
        }
    }
}

impl Mount {
    pub async fn set_xattr(&self, found: &Found, attribute: Attribute) -> Result<(), Errno> {
        let name = attribute.name().as_bytes();
        let run = async |own: Id| {
            self.volume().set_xattr(&self.caller, &found.inode, name, Some(&own.to_be_bytes()), 0).await
        };
        self.record(vec![(Key::Xattr(found.id(), attribute), Value::Own)], run).await.map(drop)
    }

    pub async fn remove_xattr(&self, found: &Found, attribute: Attribute) -> Result<(), Errno> {
        let key = Key::Xattr(found.id(), attribute);
        let name = attribute.name().as_bytes();
        let view = self.view(found);
        let run = async |_| self.volume().set_xattr(&self.caller, &found.inode, name, None, 0).await;
        let removed = self.record(vec![(key, Value::Is(NOTHING))], run).await;
        if matches!(removed, Err(Errno::NODATA)) {
            self.observe("removexattr", key, view(), NOTHING);
        }
        removed.map(drop)
    }

    /// Makes a simulated application read each xattr of the inode that any operation has written.
    pub async fn get_xattrs(&self, found: &Found) -> Result<(), Errno> {
        for attribute in Attribute::ALL {
            let key = Key::Xattr(found.id(), attribute);
            if attribute != Attribute::User && !self.world().history.is_written(key) {
                continue;
            }
            let view = self.view(found);
            let value =
                match self.volume().xattrs(&self.caller, &found.inode, attribute.name().as_bytes()).await {
                    Err(Errno::NODATA) => NOTHING,
                    values => number(&values?[0].1),
                };
            if self.has_current_metadata(&found.inode) {
                self.observe("getxattr", key, view(), value);
            }
        }
        Ok(())
    }
}
