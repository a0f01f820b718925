//! Checks what is read from a signed file, so that damage is not served before a scrub finds it.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::bitrot::Signature;
use rustix::io::{Errno, Result};
use sha2::{Digest, Sha256};

use super::block_sums::{self, BLOCK_BYTES};
use super::verifier::{Verdict, Verifier};
use super::versioning::Versioning;
use crate::disk::Fd;
use crate::object::Object;
use crate::policy::CurrentPolicy;
use crate::store::Store;

#[derive(Debug)]
pub struct CheckedReads {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    versioning: Arc<Versioning>,
    verifier: Arc<Verifier>,
}

impl CheckedReads {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        versioning: &Arc<Versioning>,
        verifier: &Arc<Verifier>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            versioning: Arc::clone(versioning),
            verifier: Arc::clone(verifier),
        }
    }

    pub fn are_on(&self) -> bool {
        self.versioning.is_on() && self.policy.get().bitrot.is_some()
    }

    /// Like pread(2). Fails with EIO if the copy is damaged.
    pub fn read(&self, fd: &Fd, gfid: &Gfid, offset: u64, size: usize) -> Result<Vec<u8>> {
        if !self.are_on() || self.versioning.changes().contains(gfid) {
            return fd.read(offset, size);
        }
        let file = Object::Open(Arc::clone(fd));
        if super::marks::is_damaged(&file)? {
            return Err(Errno::IO);
        }
        let Some(signature) = self.versioning.signature(&file)? else { return fd.read(offset, size) };
        match self.read_blocks(fd, gfid, &signature, offset, size) {
            Err(Errno::IO | Errno::BADMSG | Errno::UCLEAN) => match self.verifier.suspect(gfid) {
                // The file has changed meanwhile, or a sum was damaged.
                Ok(Verdict::Intact | Verdict::Unsigned) => fd.read(offset, size),
                Ok(Verdict::NoFile) if self.versioning.signature(&file)? != Some(signature) => {
                    fd.read(offset, size)
                }
                _ => Err(Errno::IO),
            },
            read => read,
        }
    }

    fn read_blocks(
        &self,
        fd: &Fd,
        gfid: &Gfid,
        signature: &Signature,
        offset: u64,
        size: usize,
    ) -> Result<Vec<u8>> {
        let first = offset / BLOCK_BYTES as u64;
        let skipped = offset as usize % BLOCK_BYTES;
        let wanted = (skipped + size.max(1)).next_multiple_of(BLOCK_BYTES);
        let mut bytes = fd.read(first * BLOCK_BYTES as u64, wanted)?;
        let is_end = bytes.len() < wanted;
        let is_intact = if first == 0 && bytes.len() < BLOCK_BYTES {
            Sha256::digest(&bytes)[..] == signature.digest
        } else {
            // A file that GlusterFS has signed gets its sums when it is verified.
            block_sums::check(&self.store.tree().root.fd, gfid, &signature.digest, first, &bytes, is_end)
                .unwrap_or_else(|| self.verifier.verify_if_quick(gfid) != Ok(Some(Verdict::Damaged)))
        };
        if !is_intact {
            return Err(Errno::IO);
        }
        bytes.truncate(skipped + size);
        bytes.drain(..skipped.min(bytes.len()));
        Ok(bytes)
    }
}
