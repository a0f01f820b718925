//! The mount's virtual xattrs `replica.*`, which show and resolve a split-brain.

use std::time::Duration;

use gluster_sets::replicate::Replicate;
use gluster_sets::subvolume::Subvolume;

use super::holders_of;
use crate::{Errno, Inode, Result};

/// The virtual xattrs `GF_AFR_SBRAIN_STATUS`, `GF_AFR_SBRAIN_CHOICE`, `GF_AFR_SPB_CHOICE_TIMEOUT` (in
/// minutes) and `GF_AFR_SBRAIN_RESOLVE`.
const STATUS: &[u8] = b"replica.split-brain-status";
const CHOICE: &[u8] = b"replica.split-brain-choice";
const CHOICE_TIMEOUT: &[u8] = b"replica.split-brain-choice-timeout";
const FINALIZE: &[u8] = b"replica.split-brain-heal-finalize";

#[derive(Clone, Copy)]
pub(super) struct SplitBrainXattrs<'v> {
    pub subvolumes: &'v [Subvolume],
}

impl<'v> SplitBrainXattrs<'v> {
    fn replicated_holders(self, inode: &Inode) -> Vec<&'v Replicate> {
        let sets = holders_of(self.subvolumes, inode).iter().filter_map(|it| Some(&**it.replicas()?));
        sets.filter(|set| set.replica_count() > 1).collect()
    }

    /// The value of `replica.split-brain-status` if `name` asks for it; `None` for any other xattr.
    pub(super) async fn xattr(self, inode: &Inode, name: &[u8]) -> Result<Option<Vec<u8>>> {
        if name != STATUS || self.replicated_holders(inode).is_empty() {
            return Ok(None);
        }
        let mut split = [false; 2];
        let mut choices = Vec::new();
        for set in self.replicated_holders(inode) {
            if let Some((own, bricks)) = set.split_brain_status(inode.gfid).await? {
                split = [split[0] || own[0], split[1] || own[1]];
                choices.extend_from_slice(bricks);
            }
        }
        if choices.is_empty() {
            return Ok(Some(b"The file is not under data or metadata split-brain".to_vec()));
        }
        let [data, metadata] = split.map(|it| if it { "yes" } else { "no" });
        let choices = choices.join(",");
        Ok(Some(
            format!("data-split-brain:{data}    metadata-split-brain:{metadata}    Choices:{choices}").into(),
        ))
    }

    /// Executes a split-brain command that was given by setting an xattr. For a directory it is enough that
    /// one replica set accepts it.
    pub(super) async fn command(self, inode: &Inode, name: &[u8], value: &[u8]) -> Result<()> {
        let value = value.strip_suffix(b"\0").unwrap_or(value);
        if name == CHOICE_TIMEOUT {
            let minutes: u32 = String::from_utf8_lossy(value).parse().map_err(|_| Errno::INVAL)?;
            for set in self.subvolumes.iter().filter_map(Subvolume::replicas) {
                set.set_split_brain_choice_timeout(Duration::from_secs(60) * minutes);
            }
            return Ok(());
        }
        let mut outcome = Err(Errno::INVAL);
        for set in self.replicated_holders(inode) {
            let done = match name {
                CHOICE => set.set_split_brain_choice(inode.gfid, value).await,
                _ => set.finalize_split_brain(inode.gfid, value).await,
            };
            outcome = if done == Err(Errno::INVAL) { outcome } else { outcome.or(done) };
        }
        outcome
    }
}

pub(super) fn is_split_brain_command(name: &[u8]) -> bool {
    [CHOICE, CHOICE_TIMEOUT, FINALIZE].contains(&name)
}
