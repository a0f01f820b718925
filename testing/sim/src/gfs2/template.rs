//! The new file systems from which runs start. Each kind is made once, by the code of `mkfs.gfs2`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use gfs2_format::BlockSize;
use gfs2_fs::{FileSystem, Options, QuotaId, QuotaMode, Stripe};
use gfs2_tools::make::{self, JOURNAL_MIB_MIN, NewFileSystem};
use threads::simulation::{Scheduler, Timing};

use super::image::{Image, ImageDevice};
use crate::shared::Shared;

/// The users that own the workload's files. Each has a group with the same number.
pub const USERS: [u32; 2] = [1, 2];

/// The usage in blocks with which each user and group starts. The `quota` file clamps usage at zero, which
/// loses blocks if one node syncs a deletion before another has synced the allocation.
pub const QUOTA_BASE: u64 = 100_000;

/// How many blocks the first of `USERS` may allocate.
const QUOTA_ALLOWANCE: u64 = 24;

/// The free space in MiB of a file system that is not nearly full. A further journal fits.
const ROOM_MIB: u64 = 12;

/// The number of free blocks in a file system that is nearly full.
const TIGHT_BLOCKS: u64 = 50;

/// How far from its end a journal starts, if it is to wrap around.
const WRAP_BLOCKS: u64 = 60;

/// The parameters of a new file system.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Template {
    pub block_bytes: u32,
    pub journals: u32,
    /// The journals' heads are near their ends. This is slow, because finding a head reads all blocks before it.
    pub journals_wrap: bool,
    pub is_nearly_full: bool,
}

static IMAGES: LazyLock<Shared<BTreeMap<Template, Image>>> = LazyLock::new(Shared::default);

impl Template {
    /// Returns a copy of the file system. The thread must not have a scheduler yet.
    pub fn image(self) -> Image {
        IMAGES.with(|images| images.entry(self).or_insert_with(|| self.make()).clone())
    }

    fn make(self) -> Image {
        let block = BlockSize::new(self.block_bytes).expect("the plan has a valid block size");
        let blocks_per_mib: u64 = (1 << 20) >> block.shift();
        let journal_blocks = u64::from(JOURNAL_MIB_MIN) * blocks_per_mib;
        let head: u64 = if self.journals_wrap { journal_blocks - WRAP_BLOCKS } else { 0 };
        let mut wanted = NewFileSystem {
            block,
            blocks: u64::from(self.journals) * (journal_blocks + blocks_per_mib) + ROOM_MIB * blocks_per_mib,
            journals: self.journals,
            journal_mib: JOURNAL_MIB_MIN,
            quota_change_mib: 1,
            group_mib: 4,
            stripe: Stripe::default(),
            format: 1802,
            lock_proto: "lock_dlm".to_owned(),
            lock_table: "sim:gfs2".to_owned(),
            uuid: [0x5a; 16],
            time_s: 1_700_000_000,
            sequences: vec![journal_blocks - 1 - head; self.journals as usize],
            inherits_jdata: false,
        };
        if self.is_nearly_full {
            let fits = |blocks: u64| make::Image::new(&NewFileSystem { blocks, ..wanted.clone() }).is_ok();
            let sizes: Vec<u64> = (0..wanted.blocks).collect();
            wanted.blocks = sizes.partition_point(|blocks| !fits(*blocks)) as u64 + TIGHT_BLOCKS;
        }
        let device = ImageDevice::new(Image::new(block.bytes(), wanted.blocks << block.shift()));
        let layout = make::Image::new(&wanted).expect("the system files fit");
        layout.write(&device, drop).expect("the layout is within the image");
        // The scheduler's clock gives the same timestamps in every process.
        let scheduler = Scheduler::new(0, Timing { preemptions_permille: 0, switch_ns: 0, stall_ns: 0 });
        set_quotas(device.clone()).expect("a new file system takes quotas");
        drop(scheduler);
        device.image().seal()
    }
}

fn set_quotas(device: ImageDevice) -> Result<(), gfs2_fs::OpenError> {
    let options = Options { is_nolock: true, quota: QuotaMode::Account, ..Options::default() };
    let fs = FileSystem::open(Box::new(device), &options)?;
    for id in USERS.into_iter().flat_map(|user| [QuotaId::User(user), QuotaId::Group(user)]) {
        fs.quotas().set_usage(id, QUOTA_BASE)?;
    }
    fs.quotas().set_limits(QuotaId::User(USERS[0]), QUOTA_BASE + QUOTA_ALLOWANCE, 0)?;
    Ok(fs.close()?)
}
