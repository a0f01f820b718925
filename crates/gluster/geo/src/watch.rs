//! Ends a round early: when it is cancelled, when a subvolume is down, or when the secondary changes hands.

use std::cell::Cell;

use futures_util::lock::Mutex;
use gluster_client::Errno;
use uuid::Uuid;

use crate::{Round, Stamps};

/// One round can take hours on a slow link, so it looks for a failover once a second.
pub struct Watch<'a> {
    round: Round<'a>,
    /// `None` for a volume without a stamp.
    claim: Option<Uuid>,
    /// When the stamps were last read. Locked during the reading, so that no job overtakes it.
    checked_s: Mutex<u64>,
    has_lost_secondary: Cell<bool>,
}

impl<'a> Watch<'a> {
    pub fn new(round: Round<'a>, claim: Option<Uuid>) -> Self {
        Self { round, claim, checked_s: Mutex::new((round.now_s)()), has_lost_secondary: false.into() }
    }

    pub const fn round(&self) -> Round<'a> {
        self.round
    }

    pub fn claim(&self) -> Uuid {
        self.claim.unwrap_or_default()
    }

    /// # Errors
    /// EINTR or ENOTCONN, if the round must end. The next round finds the reason.
    pub async fn check(&self) -> Result<(), Errno> {
        let mut checked_s = self.checked_s.lock().await;
        self.round.volumes.check_whole()?;
        if *checked_s != (self.round.now_s)() && !self.has_lost_secondary.get() {
            let stamps = Stamps::read(self.round.volumes.secondary).await?;
            let is_claimed = stamps.newest().map(|stamp| stamp.claim) == self.claim;
            self.has_lost_secondary.set(!is_claimed || stamps.foreign_write_s.is_some());
            *checked_s = (self.round.now_s)();
        }
        if (self.round.is_cancelled)() || self.has_lost_secondary.get() { Err(Errno::INTR) } else { Ok(()) }
    }
}
