//! What INIT settles.

use std::io;

use crate::abi::{InitFlags, InitOut, MAJOR, MINOR_MAX, MINOR_MIN};
use crate::request::Offer;

/// The most that `max_write` may be: what one recycled `Buffer` holds.
pub(crate) const MAX_WRITE_BYTES_MAX: u32 = 1 << 20;

const PAGE_BYTES: u32 = 4096;

/// What the server would like; INIT's answer is this as far as the kernel offers it.
#[derive(Clone, Copy, Debug)]
pub struct Wishes {
    /// Capabilities. `MAX_PAGES`, `BIG_WRITES`, `INIT_EXT` and `OVER_IO_URING` follow from the rest and need not be
    /// named.
    pub flags: InitFlags,
    /// Largest WRITE (and READ) in bytes, 4096 to 1 MiB; the kernel's `max_pages_limit` caps it too.
    pub max_write_bytes: u32,
    /// Read-ahead limit in bytes.
    pub max_readahead_bytes: u32,
    /// Background requests (asynchronous reads, direct IO) on their way at most.
    pub max_background: u16,
    /// Background requests from which on the kernel calls the mount congested.
    pub congestion_threshold: u16,
}

/// What INIT agreed on. A resumed session is told it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Agreed {
    /// ABI minor of the kernel, or the newest spoken here.
    pub minor: u32,
    /// Capabilities in force.
    pub flags: InitFlags,
    /// Largest WRITE in bytes.
    pub max_write_bytes: u32,
}

impl Agreed {
    pub(super) fn on(offer: &Offer, wishes: &Wishes) -> io::Result<Self> {
        if offer.major != MAJOR || offer.minor < MINOR_MIN {
            let Offer { major, minor, .. } = offer;
            let what = format!(
                "the kernel speaks FUSE {major}.{minor}, {MAJOR}.{MINOR_MIN} or a later minor is needed"
            );
            return Err(io::Error::new(io::ErrorKind::Unsupported, what));
        }
        let always = InitFlags::MAX_PAGES.or(InitFlags::BIG_WRITES).or(InitFlags::INIT_EXT);
        let max_write_bytes =
            wishes.max_write_bytes.clamp(PAGE_BYTES, MAX_WRITE_BYTES_MAX) / PAGE_BYTES * PAGE_BYTES;
        Ok(Self {
            minor: offer.minor.min(MINOR_MAX),
            flags: wishes.flags.or(always).and(offer.flags),
            max_write_bytes,
        })
    }

    pub(super) fn answer(&self, offer: &Offer, wishes: &Wishes) -> InitOut {
        let [low, high] = [self.flags.0 as u32, (self.flags.0 >> 32) as u32];
        InitOut {
            major: MAJOR,
            minor: self.minor,
            max_readahead: wishes.max_readahead_bytes.min(offer.max_readahead),
            flags: low,
            flags2: high,
            max_background: wishes.max_background,
            congestion_threshold: wishes.congestion_threshold,
            max_write: self.max_write_bytes,
            time_gran: 1,
            // At most 256: max_write is at most 1 MiB.
            max_pages: (self.max_write_bytes / PAGE_BYTES) as u16,
            ..InitOut::default()
        }
    }
}
