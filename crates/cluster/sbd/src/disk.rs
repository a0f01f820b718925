//! One SBD device, accessed with direct, synchronous I/O. Every call may block for as long as the device hangs.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, FileTypeExt};
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use block::Buffer;
use os::clock::boottime_ns;
use rustix::fs::{Mode, OFlags};

use crate::format::{self, Header, HeaderError, Mailbox, Message, mailbox_sector, seconds, slot_sector};

#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    #[error("{0}")]
    Io(io::Error),
    #[error("it is not a block device")]
    NotABlockDevice,
    #[error("it is too small for the header and its slots, which take 511 sectors")]
    TooSmall,
    #[error(transparent)]
    InUse(signatures::Occupied),
    #[error("it is no SBD device. {0}")]
    Occupied(signatures::Occupied),
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error("`{0}` has no slot; no sbd of that name has read the device since it was initialized")]
    NoSlot(String),
    #[error("all slots are in use")]
    Full,
    #[error("what was written is not read back")]
    NotVerified,
    #[error("no answer for {} s", .0.as_secs())]
    TimedOut(Duration),
    #[error("`{0}` has not cleared the test message")]
    NoAnswer(String),
    #[error("its header has a watchdog timeout of 0; write another with `sbd -d DEVICE create`")]
    NoWatchdogTimeout,
    #[error("its header, or this node's slot, has changed")]
    Changed,
    #[error("it was initialized again meanwhile, which may have erased the message")]
    MessageErased,
    #[error("{0} has fenced the node or is doing so, and a test would erase that message")]
    Pending(String),
    #[error("{0} has replaced the message, perhaps before the node has read it")]
    Withdrawn(String),
    #[error(
        "sbd has stopped on `{0}` while resources kept running there, so no message resets it; set \
         maintenance-mode=true and start the cluster on it again, or power it off and run `lockstep cluster confirm-off`"
    )]
    Abandoned(String),
    #[error("this node was fenced by {0}, and SBD_STARTMODE is clean")]
    Fenced(String),
}

impl DiskError {
    /// Whether a message cannot have been written before this error.
    pub fn precedes_writing(&self) -> bool {
        match self {
            Self::NotABlockDevice
            | Self::Header(_)
            | Self::NoSlot(_)
            | Self::Pending(_)
            | Self::Abandoned(_) => true,
            Self::Io(why) => matches!(why.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied),
            _ => false,
        }
    }
}

impl From<io::Error> for DiskError {
    fn from(error: io::Error) -> Self {
        let is_short = matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::StorageFull);
        if is_short { Self::TooSmall } else { Self::Io(error) }
    }
}

/// Tells another thread how long the current system call on a device has taken.
#[derive(Default)]
pub struct Activity {
    /// Zero between calls.
    since_ns: AtomicU64,
}

impl Activity {
    pub fn waited(&self) -> Duration {
        let since_ns = self.since_ns.load(Relaxed);
        Duration::from_nanos(if since_ns == 0 { 0 } else { boottime_ns().saturating_sub(since_ns) })
    }

    fn during<T>(&self, call: impl FnOnce() -> T) -> T {
        self.since_ns.store(boottime_ns(), Relaxed);
        let result = call();
        self.since_ns.store(0, Relaxed);
        result
    }
}

/// A slot that is in use.
#[derive(Clone)]
pub struct Slot {
    pub number: u8,
    pub node: String,
    pub mailbox: Mailbox,
}

pub struct Disk<'a> {
    path: &'a Path,
    file: File,
    sector_bytes: u32,
    activity: &'a Activity,
}

impl<'a> Disk<'a> {
    pub fn open(path: &'a Path, activity: &'a Activity) -> Result<Self, DiskError> {
        activity.during(|| {
            // Opening another kind of device can have effects: it arms a watchdog.
            if !path.metadata()?.file_type().is_block_device() {
                return Err(DiskError::NotABlockDevice);
            }
            let flags = OFlags::RDWR | OFlags::DIRECT | OFlags::SYNC | OFlags::CLOEXEC;
            let file = File::from(rustix::fs::open(path, flags, Mode::empty()).map_err(io::Error::from)?);
            let sector_bytes = rustix::fs::ioctl_blksszget(&file).map_err(io::Error::from)?;
            Ok(Self { path, file, sector_bytes, activity })
        })
    }

    pub fn sector_bytes(&self) -> u32 {
        self.sector_bytes
    }

    fn bytes(&self, sectors: usize) -> usize {
        sectors * self.sector_bytes as usize
    }

    fn read(&self, first: usize, sectors: usize) -> Result<Buffer, DiskError> {
        let mut buffer = Buffer::zeroed(self.bytes(sectors));
        self.activity.during(|| self.file.read_exact_at(&mut buffer, self.bytes(first) as u64))?;
        Ok(buffer)
    }

    /// Pads `content` with zeroes.
    fn write(&self, first: usize, sectors: usize, content: &[u8]) -> Result<(), DiskError> {
        let mut buffer = Buffer::zeroed(self.bytes(sectors));
        buffer[..content.len()].copy_from_slice(content);
        Ok(self.activity.during(|| self.file.write_all_at(&buffer, self.bytes(first) as u64))?)
    }

    /// Fails if [`Self::create`] would destroy anything but an earlier header and its slots.
    pub fn check_unused(&self) -> Result<(), DiskError> {
        self.activity.during(|| signatures::check_unclaimed(self.path)).map_err(DiskError::InUse)?;
        match self.header() {
            Err(DiskError::Header(HeaderError::Magic)) => {
                self.activity.during(|| signatures::check_unformatted(self.path)).map_err(DiskError::Occupied)
            }
            Err(DiskError::Header(_)) => Ok(()),
            header => header.map(drop),
        }
    }

    /// Writes a header and empty slots, unless the device is too small for them. Abandoned slots stay, because they are the
    /// only record that their nodes run resources.
    pub fn create(&self, header: &Header) -> Result<(), DiskError> {
        self.read(header.sectors() - 1, 1)?;
        let mut image = header.encode(self.sector_bytes);
        let former = match self.header() {
            Err(DiskError::Header(_)) => Vec::new(),
            former => self.slots(&former?)?,
        };
        for slot in former.iter().filter(|slot| slot.mailbox.is_abandoned() && slot.number < header.slots) {
            image.resize(self.bytes(slot_sector(slot.number)), 0);
            image.extend(format::encode_owner(&slot.node));
            image.resize(self.bytes(mailbox_sector(slot.number)), 0);
            image.extend(Mailbox::encode(Message::Exit, format::LEFT_RUNNING));
        }
        self.write(0, header.sectors(), &image)
    }

    pub fn header(&self) -> Result<Header, DiskError> {
        Ok(Header::decode(&self.read(0, 1)?)?)
    }

    pub fn slots(&self, header: &Header) -> Result<Vec<Slot>, DiskError> {
        let all = self.read(0, header.sectors())?;
        let sector = |index: usize| &all[self.bytes(index)..self.bytes(index + 1)];
        let slot = |number: u8| {
            let node = format::decode_owner(sector(slot_sector(number)))?;
            Some(Slot { number, node, mailbox: Mailbox::decode(sector(mailbox_sector(number))) })
        };
        Ok((0..header.slots).filter_map(slot).collect())
    }

    pub fn find(&self, header: &Header, node: &str) -> Result<Slot, DiskError> {
        let found = self.slots(header)?.into_iter().find(|slot| slot.node.eq_ignore_ascii_case(node));
        found.ok_or_else(|| DiskError::NoSlot(node.to_owned()))
    }

    /// Returns the node's slot, and claims a free one if it has none. Of two nodes that claim the same slot, the one
    /// that was overwritten notices after the allocation timeout.
    pub fn allocate(
        &self,
        header: &Header,
        node: &str,
        mut on_claim: impl FnMut(u8),
    ) -> Result<Slot, DiskError> {
        for _ in 0..=header.slots {
            let mut slots = self.slots(header)?;
            if let Some(at) = slots.iter().position(|slot| slot.node.eq_ignore_ascii_case(node)) {
                return Ok(slots.swap_remove(at));
            }
            let is_free = |number: &u8| slots.iter().all(|slot| slot.number != *number);
            let free = (0..header.slots).find(is_free).ok_or(DiskError::Full)?;
            on_claim(free);
            self.write(slot_sector(free), 1, &format::encode_owner(node))?;
            std::thread::sleep(seconds(header.timeouts.allocate_s));
        }
        Err(DiskError::NotVerified)
    }

    /// Gives a slot back to its node after `create` has erased it, unless another node has claimed it. Since all nodes
    /// return to different slots, none has to wait for the allocation timeout.
    pub fn restore(&self, header: &Header, former: &Slot) -> Result<(), DiskError> {
        let is_in_the_way =
            |slot: &Slot| slot.number == former.number || slot.node.eq_ignore_ascii_case(&former.node);
        if former.number >= header.slots || self.slots(header)?.iter().any(is_in_the_way) {
            return Ok(());
        }
        self.write(slot_sector(former.number), 1, &format::encode_owner(&former.node))
    }

    /// Reads a slot's mailbox, and checks that the slot is still its node's.
    pub fn mailbox(&self, slot: &Slot) -> Result<Mailbox, DiskError> {
        let both = self.read(slot_sector(slot.number), 2)?;
        let (owner, mailbox) = both.split_at(self.bytes(1));
        let is_same = format::decode_owner(owner).is_some_and(|node| node == slot.node);
        if is_same { Ok(Mailbox::decode(mailbox)) } else { Err(DiskError::Changed) }
    }

    pub fn post(&self, slot: &Slot, message: Message, sender: &str) -> Result<(), DiskError> {
        self.write(mailbox_sector(slot.number), 1, &Mailbox::encode(message, sender))
    }
}
