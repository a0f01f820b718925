//! The journal of a migration: one extended attribute on the source, and one on the destination.

use gluster_format::iatt::Iatt;
use gluster_format::{Gfid, brick};
use gluster_sets::inode::is_link;
use gluster_sets::layout::{LINK, MIGRATION_RECORD};

use crate::Result;
use crate::volume::migration::is_phase_one;
use crate::volume::subvolume_inode::{SubvolumeInode, Xattrs};

pub(super) type Name = (Gfid, Vec<u8>);

/// A copy's role and progress in a migration, as stored in [`MIGRATION_RECORD`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum MigrationRecord {
    /// `mode` is from before the phase-1 bits were added.
    Source { mode: u32 },
    /// A destination whose data is incomplete.
    Partial,
    /// A destination that is durable and equal to the source.
    Verified,
}

impl MigrationRecord {
    pub fn from_xattrs(xattrs: &Xattrs) -> Option<Self> {
        match std::str::from_utf8(xattrs.get(MIGRATION_RECORD.as_bytes())?).ok()? {
            "partial" => Some(Self::Partial),
            "verified" => Some(Self::Verified),
            text => Some(Self::Source { mode: u32::from_str_radix(text.strip_prefix("source ")?, 8).ok()? }),
        }
    }

    pub async fn write(self, on: SubvolumeInode<'_>) -> Result<()> {
        let text = match self {
            Self::Source { mode } => format!("source {:04o}", mode & 0o7777),
            Self::Partial => "partial".to_owned(),
            Self::Verified => "verified".to_owned(),
        };
        on.set_xattr(MIGRATION_RECORD, text.as_bytes()).await
    }
}

/// A file's migration state on one brick. A subvolume's bricks differ if the rebalance process died in the
/// middle of a step.
#[derive(Debug)]
pub(super) struct ReplicaState {
    pub attributes: Iatt,
    pub record: Option<MigrationRecord>,
    pub has_link_to: bool,
    /// The subvolume that the `linkto` xattr names.
    pub link_to: Option<usize>,
}

impl ReplicaState {
    pub fn is_link_file(&self) -> bool {
        self.has_link_to && is_link(&self.attributes)
    }

    /// Whether the file is in phase 1, in which clients repeat their changes on the destination.
    pub fn is_mirrored(&self) -> bool {
        self.has_link_to && is_phase_one(&self.attributes)
    }

    pub const fn recorded_mode(&self) -> Option<u32> {
        if let Some(MigrationRecord::Source { mode }) = self.record { Some(mode) } else { None }
    }
}

impl SubvolumeInode<'_> {
    pub(super) async fn inspect(self) -> Result<Vec<ReplicaState>> {
        let replicas =
            self.replicas(&[MIGRATION_RECORD, LINK]).await?.into_iter().map(|(attributes, xattrs)| {
                let link = xattrs.get(LINK.as_bytes()).map(|name| String::from_utf8_lossy(name));
                ReplicaState {
                    attributes,
                    record: MigrationRecord::from_xattrs(&xattrs),
                    has_link_to: link.is_some(),
                    link_to: link.and_then(|name| self.volume.subvolume_named(name.trim_end_matches('\0'))),
                }
            });
        Ok(replicas.collect())
    }

    /// The inode's names, sorted: those from `known` and from its `gfid2path` xattrs that still refer to it.
    pub(super) async fn names(self, known: &[Name]) -> Result<Vec<Name>> {
        let replicas = self.replicas(&[&format!("{}*", brick::GFID2PATH)]).await?;
        let values = replicas.iter().flat_map(|(_, xattrs)| xattrs.values());
        let stored =
            values.filter_map(|it| brick::parse_gfid2path(it)).map(|(parent, name)| (parent, name.to_vec()));
        let mut candidates: std::collections::BTreeSet<Name> = stored.chain(known.iter().cloned()).collect();
        candidates.extend(self.subvolume().healer().hidden_names(self.gfid).await);
        let mut names = Vec::new();
        for (parent, name) in candidates {
            if !self.subvolume().replicas().is_some_and(|set| set.is_anonymous_dir(parent))
                && self.has_name(parent, &name).await?
            {
                names.push((parent, name));
            }
        }
        Ok(names)
    }

    /// Whether most replicas have this link count. A link that self-heal has discarded counts on its brick until the
    /// landfill is emptied.
    pub(super) async fn has_link_count(self, links: usize) -> Result<bool> {
        let agreeing =
            self.inspect().await?.iter().filter(|it| it.attributes.nlink as usize == links).count();
        Ok(2 * agreeing > self.subvolume().member_count())
    }

    /// Fsyncs the parent directories of `names`, skipping any that no longer exist.
    pub(super) async fn sync_names(self, names: &[Name]) -> Result<()> {
        for siblings in names.chunk_by(|a, b| a.0 == b.0) {
            gluster_sets::errno::optional(self.sync_directory(siblings[0].0).await)?;
        }
        Ok(())
    }
}
