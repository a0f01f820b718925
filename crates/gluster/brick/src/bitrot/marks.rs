//! The xattrs of one copy.

use gluster_format::bitrot::{BAD_FILE, SIGNATURE, Signature, VERSION, Version};
use rustix::io::Result;

use crate::object::Object;

/// A malformed xattr counts as missing, so the file is signed again.
#[derive(Clone, Copy, Debug, Default)]
pub struct Marks {
    pub version: Option<Version>,
    pub signature: Option<Signature>,
}

impl Marks {
    pub fn read(file: &Object) -> Result<Self> {
        let Some(version) = file.xattr(VERSION)?.and_then(|bytes| Version::decode(&bytes)) else {
            return Ok(Self::default());
        };
        let signature = file.xattr(SIGNATURE)?.and_then(|bytes| Signature::decode(&bytes));
        Ok(Self { version: Some(version), signature })
    }

    /// The signature, if it covers the present version.
    pub fn current(&self) -> Option<Signature> {
        self.signature.filter(|signature| self.version.is_some_and(|it| it.number == signature.version))
    }

    /// A version that no signature covers yet.
    pub fn next_version(&self, since_s: u32) -> Version {
        let highest = self.version.map_or(1, |it| it.number).max(self.signature.map_or(0, |it| it.version));
        Version { number: highest.wrapping_add(1), since_s }
    }
}

pub fn is_damaged(file: &Object) -> Result<bool> {
    Ok(file.xattr(BAD_FILE)?.is_some())
}
