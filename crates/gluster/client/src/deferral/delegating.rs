//! Obtains a directory's write delegation from all bricks, and starts its view.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::rpc::Caller;

use super::Deferral;
use crate::admission::ALL;
use crate::replicate::Replicate;
use crate::{Errno, LogicalTime, Result};

impl Deferral {
    /// Counts a change in a directory, and prepares to defer it. Returns `None` if it must not be.
    pub(super) async fn prepare(&self, caller: &Caller<'_>, directory: Gfid) -> Option<()> {
        self.volume.transport().stamps_changes().then_some(())?;
        let (s, nsec) = self.volume.transport().now();
        self.state().bursts.note_change(caller.pid, Duration::new(s, nsec)).then_some(())?;
        loop {
            let Some(room) = self.state().log.room() else { break };
            let _ = room.await;
        }
        self.state().views.prune();
        self.delegate(directory).await
    }

    pub(super) async fn delegate(&self, directory: Gfid) -> Option<()> {
        let now_s = self.volume.transport().now().0;
        {
            let state = &mut self.state();
            if state.views.valid(&directory).is_some() {
                return Some(());
            }
            let is_refused = [directory, ALL].iter().any(|gfid| state.refusals.peek(gfid) == Some(&now_s));
            if is_refused || !self.admission.may_defer(&directory) || state.log.touches(&directory) {
                return None;
            }
            state.views.forget(&directory);
        }
        let may_request = |set: &Arc<Replicate>| set.delegations().may_request_delegation(&directory);
        self.volume.replica_sets().all(may_request).then_some(())?;
        let started = Box::pin(self.start_view(directory)).await;
        if let Err(errno) = started {
            self.state().refusals.put(if errno == Errno::OPNOTSUPP { ALL } else { directory }, now_s);
            self.volume.delegations().end(directory);
        }
        started.ok()
    }

    /// May succeed without a view, if another operation has interfered.
    async fn start_view(&self, gfid: Gfid) -> Result<()> {
        let sets = || self.volume.replica_sets();
        let granted = join_all(sets().map(|set| set.delegations().request_delegation(gfid))).await;
        granted.into_iter().collect::<Result<()>>()?;
        let since = LogicalTime::now();
        let (inode, attributes) = self.volume.deferred().settled_directory(gfid).await?;
        let is_current = |set: &Arc<Replicate>| {
            set.delegations().has_write_delegation(&gfid)
                && set.leases().is_unchanged_since(&gfid, since)
                && set.leases().is_healthy(&gfid)
        };
        let state = &mut self.state();
        if sets().all(is_current) && self.admission.may_defer(&gfid) && state.views.get(&gfid).is_none() {
            state.views.insert(inode, attributes, false);
        }
        Ok(())
    }
}
