//! Checks an unmounted file system with the checker of `fsck.gfs2`, and its quotas, which that leaves alone.

use std::cell::RefCell;
use std::collections::BTreeMap;

use block::Device;
use gfs2_check::{Finding, FindingKind, Observer};
use gfs2_format::HEADER_BYTES;
use gfs2_format::dinode::{Dinode, Timestamp};
use gfs2_format::quota::{Quota, QuotaChange, QuotaId};
use gfs2_reader::{ReadError, Reader};
use zerocopy::FromBytes;

use super::template::{QUOTA_BASE, USERS};

/// A description of the inconsistencies found.
#[derive(Debug)]
pub struct Damage(pub String);

impl From<ReadError> for Damage {
    fn from(why: ReadError) -> Self {
        Self(why.to_string())
    }
}

#[derive(Default)]
struct Findings(RefCell<Vec<Finding>>);

impl Observer for Findings {
    fn found(&self, finding: Finding) {
        self.0.borrow_mut().push(finding);
    }
}

impl Findings {
    fn judge(self, failure: Option<gfs2_check::Error>, mut leaked_blocks_max: u64) -> Result<(), Damage> {
        let mut findings = self.0.into_inner();
        findings.retain(|finding| match finding.kind {
            FindingKind::UnmergedStatfs => false,
            FindingKind::Leak(blocks) => {
                leaked_blocks_max.checked_sub(blocks).map(|rest| leaked_blocks_max = rest).is_none()
            }
            FindingKind::DirtyJournal | FindingKind::Damage => true,
        });
        let texts = Vec::from_iter(
            findings.into_iter().map(|finding| finding.text).chain(failure.map(|why| why.to_string())),
        );
        if texts.is_empty() { Ok(()) } else { Err(Damage(texts.join("\n"))) }
    }
}

/// `leaked_blocks_max` blocks may be allocated without an owner. An interrupted `gfs2_grow` can leak one.
pub fn check(device: &dyn Device, leaked_blocks_max: u64) -> Result<(), Damage> {
    let findings = Findings::default();
    let failure = gfs2_check::check(device, &findings, Timestamp::default()).err();
    findings.judge(failure, leaked_blocks_max)
}

/// Checks that no journal needs recovery.
pub fn check_journals(device: &dyn Device) -> Result<(), Damage> {
    let findings = Findings::default();
    let failure = gfs2_check::is_clean(device, &findings).err();
    findings.judge(failure, 0)
}

/// Compares each user's and group's blocks with the `quota` file plus the nodes' unsynced changes.
pub fn check_quotas(reader: &Reader<'_>) -> Result<(), Damage> {
    let mut changes: Vec<QuotaChange> = Vec::new();
    for (name, inum) in reader.names(&reader.system_file("per_node")?)? {
        if name.starts_with("quota_change") {
            // The few IDs of the workload get records in the first block.
            let block = reader.content(&reader.inode(inum.addr.get())?, 0)?;
            let records = block[HEADER_BYTES..].as_chunks::<{ size_of::<QuotaChange>() }>().0.iter();
            changes.extend(records.filter_map(|record| QuotaChange::read_from_bytes(record).ok()));
        }
    }
    let file = reader.system_file("quota")?;
    let inodes = inodes(reader)?;
    for id in USERS.into_iter().flat_map(|user| [QuotaId::User(user), QuotaId::Group(user)]) {
        let record = reader.bytes(&file, id.offset(), size_of::<Quota>())?;
        let synced = Quota::read_from_bytes(&record).map_or(0, |quota| quota.value.get());
        let unsynced: i64 =
            changes.iter().filter(|change| change.quota_id() == id).map(|change| change.change.get()).sum();
        let owned = inodes
            .values()
            .filter(|dinode| id == QuotaId::User(dinode.uid.get()) || id == QuotaId::Group(dinode.gid.get()));
        let usage = synced + unsynced - QUOTA_BASE as i64;
        let blocks = owned.map(|dinode| dinode.blocks.get()).sum::<u64>();
        if usage != blocks as i64 {
            return Err(Damage(format!("the usage of {id:?} is {usage}, but should be {blocks}")));
        }
    }
    Ok(())
}

/// All inodes below the root, by address.
fn inodes(reader: &Reader<'_>) -> Result<BTreeMap<u64, Dinode>, Damage> {
    let mut inodes = BTreeMap::new();
    let mut pending = vec![reader.superblock.root_dir];
    while let Some(inum) = pending.pop() {
        let inode = reader.inode(inum.addr.get())?;
        if inodes.insert(inode.addr, inode.dinode).is_none() && inode.dinode.is_directory() {
            pending.extend(reader.names(&inode)?.into_iter().map(|(_, inum)| inum));
        }
    }
    Ok(inodes)
}
