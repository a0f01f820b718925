//! What replication asks of sessions beyond single requests: whole directories.

use std::time::Duration;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::rpc::Caller;

use super::Replicate;
use crate::inode::Inode;
use crate::session::{Cover, Listed, Moment, Session};

impl Replicate {
    fn with_session<T>(
        &self,
        member: usize,
        look: impl Fn(&mut Session, Duration) -> Option<T>,
    ) -> Option<T> {
        let mut seen = None;
        self.port.with_session(self.bricks[member].number, &mut |session, now| seen = look(session, now));
        seen
    }

    /// Whether leases are agreed with all members that are connected.
    pub fn has_leases(&self) -> bool {
        self.up().iter().all(|member| self.with_session(member, |_, _| Some(())).is_some())
    }

    /// Whether each member that grants leases has leased an inode ever since a moment.
    pub(super) fn keeps_leases(&self, gfid: &Gfid, since: Moment) -> bool {
        let cover = |member| self.with_session(member, |session, _| Some(session.cover(gfid, since)));
        self.all().iter().filter_map(cover).all(|cover| matches!(cover, Cover::Until(_)))
    }

    /// Has the sessions of all members learn what is in a directory, as far as they can.
    pub async fn survey(&self, caller: &Caller<'_>, directory: &Gfid) {
        let survey = async |member: usize| {
            let mut last = None;
            while let Some(page) =
                self.with_session(member, |session, _| session.next_page(directory, last.is_none()))
            {
                // The page before was refused, or a change has overtaken it.
                if last.replace(page.offset).is_some_and(|last| last == page.offset || page.offset == 0) {
                    return;
                }
                let _ = self.port.survey(self.bricks[member].number, caller, &page).await;
            }
        };
        join_all(self.up().iter().map(survey)).await;
    }

    /// A directory as the session of a member knows it that misses no entry.
    pub async fn listing(&self, caller: &Caller<'_>, directory: &Inode) -> Option<Vec<Listed>> {
        let members = self.readable(directory).await.ok()?.data;
        members.iter().find_map(|member| {
            self.with_session(member, |session, now| session.listing(now, caller, &directory.gfid))
        })
    }
}
