//! The value blocks that this node leaves with a glock for the kernel's GFS2.

use cluster_api::dlm::Lvb;
use gfs2_format::lvb::{QuotaLvb, RgrpLvb};
use gfs2_format::resource_group::{self, BlockState, RgrpHeader};

use super::name::{LockKind, LockName};
use crate::lock_dlm::EMPTY_LVB;
use crate::transaction::state::Core;

impl Core {
    /// The value block of an exclusive glock that is about to be demoted. It is empty unless what the glock
    /// protects is cached.
    pub(super) fn lvb(&mut self, name: LockName) -> Lvb {
        let lvb: Option<Lvb> = match name.kind {
            LockKind::ResourceGroup => self.rgrp_lvb(name.number).map(|lvb| zerocopy::transmute!(lvb)),
            LockKind::Quota => {
                self.quotas.cached_at(name.number).map(|quota| zerocopy::transmute!(QuotaLvb::new(&quota)))
            }
            _ => None,
        };
        lvb.unwrap_or(EMPTY_LVB)
    }

    fn rgrp_lvb(&mut self, addr: u64) -> Option<RgrpLvb> {
        let index = self.rgrps.at(addr)?;
        let block = self.cached_block(addr)?;
        let header = RgrpHeader::check(&block, &index).ok()?;
        let unlinked_in = |part: u32| {
            let block = self.cached_block(addr + u64::from(part))?;
            Some(resource_group::count(
                &block[index.bitmap_part(part, &self.geometry).1],
                BlockState::Unlinked,
            ))
        };
        let unlinked: Option<u32> = (0..index.length.get()).map(unlinked_in).sum();
        Some(RgrpLvb::new(header, unlinked.unwrap_or(header.dinodes.get())))
    }
}
