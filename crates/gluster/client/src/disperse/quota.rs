//! Quota figures of a disperse set.

use gluster_format::quota::Usage;

use super::DisperseSet;

impl DisperseSet {
    /// The usage of whole files, given that of one brick's fragments.
    pub fn whole_usage(&self, fragments: Usage) -> Usage {
        Usage { bytes: fragments.bytes.saturating_mul(self.data_bricks() as i64), ..fragments }
    }
}
