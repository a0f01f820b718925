//! A replica set's side of the operations that [`crate::subvolume`] documents. Each builds the bricks' requests, and
//! runs them as a read, as a transaction, or on the given replicas.

mod copies;
mod entries;
mod files;
mod leftovers;
mod listing;
mod metadata;

use super::{Replicate, Replies};
use crate::Result;
use crate::operation::Reach;

pub use listing::OpenDirectory;

impl Replicate {
    /// Checks the replies of a transaction, which a quorum has applied.
    fn require_reach(&self, reach: Reach, replies: &Replies) -> Result<()> {
        match reach {
            Reach::Quorum => Ok(()),
            Reach::AllCopies => replies.require(self.all()),
        }
    }
}
