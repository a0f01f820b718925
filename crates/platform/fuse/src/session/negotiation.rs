//! The negotiation of features and limits in INIT.

use std::io;

use crate::abi::{InitFlags, InitOut, MAJOR, MINOR_MAX, MINOR_MIN};
use crate::request::Offer;

/// The upper limit of `max_write`: the size of the largest recycled `Buffer`.
pub(crate) const MAX_WRITE_BYTES_MAX: u32 = 1 << 20;

/// The unit of `max_pages`. With too small a unit, the kernel would send READs that exceed the buffers.
fn page_bytes() -> u32 {
    rustix::param::page_size() as u32
}

/// The features and limits that a server requests. INIT grants those that the kernel offers.
#[derive(Clone, Copy, Debug)]
pub struct InitOptions {
    /// The requested features. `MAX_PAGES`, `BIG_WRITES` and `INIT_EXT` are always added.
    pub flags: InitFlags,
    /// Largest WRITE (and READ) in bytes, one page to 1 MiB; the kernel's `max_pages_limit` caps it too.
    pub max_write_bytes: u32,
    /// Read-ahead limit in bytes.
    pub max_readahead_bytes: u32,
    /// Maximum number of background requests (asynchronous reads, direct I/O) in flight.
    pub max_background: u16,
    /// Number of background requests at which the kernel considers the mount congested.
    pub congestion_threshold: u16,
}

/// The protocol version, features and limits agreed with the kernel in FUSE_INIT. A new daemon process needs
/// them to resume the session.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Negotiated {
    /// The negotiated minor version of the FUSE protocol: the lower of the kernel's and this crate's.
    pub minor: u32,
    /// The FUSE features that were negotiated and are in effect.
    pub flags: InitFlags,
    /// Largest WRITE in bytes.
    pub max_write_bytes: u32,
}

impl Negotiated {
    pub(super) fn negotiate(offer: &Offer, options: &InitOptions) -> io::Result<Self> {
        if offer.major != MAJOR || offer.minor < MINOR_MIN {
            let Offer { major, minor, .. } = offer;
            let what = format!(
                "the kernel speaks FUSE {major}.{minor}, {MAJOR}.{MINOR_MIN} or a later minor is needed"
            );
            return Err(io::Error::new(io::ErrorKind::Unsupported, what));
        }
        let always = InitFlags::MAX_PAGES.or(InitFlags::BIG_WRITES).or(InitFlags::INIT_EXT);
        let max_write_bytes =
            options.max_write_bytes.clamp(page_bytes(), MAX_WRITE_BYTES_MAX) / page_bytes() * page_bytes();
        Ok(Self {
            minor: offer.minor.min(MINOR_MAX),
            flags: options.flags.or(always).and(offer.flags),
            max_write_bytes,
        })
    }

    pub(super) fn init_reply(&self, offer: &Offer, options: &InitOptions) -> InitOut {
        let [low, high] = [self.flags.0 as u32, (self.flags.0 >> 32) as u32];
        InitOut {
            major: MAJOR,
            minor: self.minor,
            max_readahead: options.max_readahead_bytes.min(offer.max_readahead),
            flags: low,
            flags2: high,
            max_background: options.max_background,
            congestion_threshold: options.congestion_threshold,
            max_write: self.max_write_bytes,
            time_gran: 1,
            // At most 256: max_write is at most 1 MiB.
            max_pages: (self.max_write_bytes / page_bytes()) as u16,
            ..InitOut::default()
        }
    }
}
