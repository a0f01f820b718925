//! Goes through the names in a directory of the secondary, a part at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use gluster_client::{DirStream, Errno, Inode};
use gluster_format::Gfid;
use gluster_format::rpc::Caller;
use rustix::fs::FileType;

use super::Mirror;
use crate::error::Result;
use crate::volumes::Found;

/// How many names of one directory are held in memory.
const PART: usize = 1024;

#[derive(Default)]
struct Part {
    files: BTreeMap<Gfid, Vec<Vec<u8>>>,
    subdirectories: Vec<Vec<u8>>,
    /// The number of the entry that follows, unless the directory ends here.
    next: Option<u64>,
}

impl Mirror<'_> {
    async fn list_part(&self, listing: &DirStream, first: u64) -> Result<Part, Errno> {
        let mut part = Part::default();
        let mut next = first;
        let mut has_more = true;
        while has_more && next - first < PART as u64 {
            let caller = Caller::default();
            let read = self.volumes.secondary.read_dir(&caller, listing, next, |number, entry| {
                next = number.max(next + 1);
                if entry.kind != FileType::Directory.as_raw_mode() >> 12 {
                    part.files.entry(entry.attributes.gfid).or_default().push(entry.name.clone());
                } else if !matches!(&entry.name[..], b"." | b"..") {
                    part.subdirectories.push(entry.name.clone());
                }
                true
            });
            has_more = read.await?;
        }
        part.next = has_more.then_some(next);
        Ok(part)
    }

    async fn visit_part(
        &self,
        directory: &Inode,
        Part { files, subdirectories, .. }: Part,
        job: &impl AsyncFn(&Vec<u8>, Found) -> Result<bool>,
    ) -> Result<bool> {
        let in_turn = async |names: &Vec<Vec<u8>>| {
            let mut is_any = false;
            for name in names {
                if let Some(found) = self.volumes.lookup(self.volumes.secondary, directory, name).await? {
                    is_any |= job(name, found).await?;
                }
            }
            Ok(is_any)
        };
        let mut is_any = false;
        for (_, outcome) in self.each(files.into_values(), &in_turn).await? {
            is_any |= outcome?;
        }
        Ok(in_turn(&subdirectories).await? || is_any)
    }

    /// Passes the first names of a directory to `job`: different files side by side, directories in turn. Returns
    /// whether `job` has returned true for any.
    pub(super) async fn visit(
        &self,
        directory: &Arc<Inode>,
        job: impl AsyncFn(&Vec<u8>, Found) -> Result<bool>,
    ) -> Result<bool> {
        let secondary = self.volumes.secondary;
        let listing = secondary.open_dir(Arc::clone(directory))?;
        let part = self.list_part(&listing, 0).await;
        secondary.close_dir(&listing).await;
        self.visit_part(directory, part?, &job).await
    }

    /// Like [`Self::visit`], but passes all names.
    pub(super) async fn visit_all(
        &self,
        directory: &Arc<Inode>,
        job: impl AsyncFn(&Vec<u8>, Found) -> Result<()>,
    ) -> Result<()> {
        let secondary = self.volumes.secondary;
        let listing = secondary.open_dir(Arc::clone(directory))?;
        let job = async |name: &Vec<u8>, found: Found| job(name, found).await.map(|()| true);
        let visited = async {
            let mut next = Some(0);
            while let Some(first) = next {
                let part = self.list_part(&listing, first).await?;
                next = part.next;
                self.visit_part(directory, part, &job).await?;
            }
            Ok(())
        };
        let visited = visited.await;
        secondary.close_dir(&listing).await;
        visited
    }
}
