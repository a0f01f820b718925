//! What becomes of a recall that the holder does not answer.
//!
//! | The holder | Others wait for | Then |
//! |---|---|---|
//! | only caches the inode | [`RECALL_TIMEOUT`] | the lease is revoked |
//! | was changing it, and so may hold locks that it has granted itself | its ping timeout | the lease is revoked |
//! | has a write delegation | its ping timeout | others may read; changes wait for as long as the connection lives |
//!
//! The connection always stays, and with it the holder's POSIX locks and buffered changes.
//!
//! So that these waits do not add up, a holder that has been silent for its ping timeout loses a lease at once. It gets the
//! recall when it is heard again, because TCP gives up on a connection whose reader lets the window fill.
//!
//! *Invariant:* no change is executed under a lock that a client has granted itself on a revoked delegation. The
//! client's changes of the inode wait until it returns the lease, and it is disconnected if it then announces a lock.

use std::time::Duration;

use gluster_format::lease::{RECALL_TIMEOUT, Recall};
use gluster_format::program::Callback;
use gluster_format::{Gfid, ping_timeout};

use super::{Holder, LeaseTable};
use crate::callback::Upcall;
use crate::client::ClientId;
use crate::incoming::ParkedCall;

/// A delegate that has changed an inode this shortly before its last call probably has a transaction open on it.
const ACTIVE_FOR: Duration = Duration::from_secs(4);

/// When a client was last heard, and how long it may be silent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contact {
    heard_at: Duration,
    ping_timeout: Duration,
}

impl Default for Contact {
    fn default() -> Self {
        Self { heard_at: Duration::ZERO, ping_timeout: ping_timeout::DEFAULT }
    }
}

impl Contact {
    pub fn note_call(&mut self, now: Duration) {
        self.heard_at = now;
    }

    /// How long others wait for the client.
    pub fn timeout(&self) -> Duration {
        RECALL_TIMEOUT.max(self.ping_timeout + ping_timeout::RESUME_MARGIN)
    }

    /// The time by which the client has been silent for too long.
    pub fn deadline(&self) -> Duration {
        self.heard_at + self.timeout()
    }
}

#[derive(Debug)]
pub(super) struct PendingRecall {
    since: Duration,
    /// The holder has stopped trusting its cache, but was changing the inode.
    is_extended: bool,
}

impl PendingRecall {
    pub const fn new(now: Duration) -> Self {
        Self { since: now, is_extended: false }
    }

    pub const fn since(&self) -> Duration {
        self.since
    }
}

impl LeaseTable {
    pub fn set_ping_timeout(&mut self, client: ClientId, timeout: Duration) {
        self.usage.entry(client).or_default().contact.ping_timeout = timeout;
    }

    /// Records a call whose reply renews the client's leases. Returns the recalls that must precede that reply.
    pub fn note_renewal(&mut self, client: ClientId) -> Vec<Upcall> {
        let usage = self.usage.entry(client).or_default();
        usage.contact.note_call(self.now);
        let recall = |gfid| Upcall::new(client, Callback::RecallLease, &Recall::Inode(gfid));
        std::mem::take(&mut usage.withheld_recalls).into_iter().map(recall).collect()
    }

    /// Revokes the leases on an inode of those holders that are meant, and have been silent for too long.
    pub(super) fn revoke_from_silent(&mut self, gfid: Gfid, is_meant: impl Fn(&Holder) -> bool) {
        let is_silent = |holder: &&Holder| {
            is_meant(holder) && !holder.is_recalled && self.now > self.contact(holder.client).deadline()
        };
        let holders = self.holders.get(&gfid).filter(|_| self.writer(&gfid).is_none()).into_iter().flatten();
        let silent =
            Vec::from_iter(holders.filter(is_silent).map(|holder| (holder.client, holder.is_delegate)));
        for (client, is_delegate) in silent {
            self.remove_holder(client, &gfid);
            self.revoked.insert((client, gfid), is_delegate);
            self.usage.entry(client).or_default().withheld_recalls.push(gfid);
        }
    }

    pub(super) fn contact(&self, client: ClientId) -> Contact {
        self.usage.get(&client).map(|usage| usage.contact).unwrap_or_default()
    }

    /// Whether the client may believe that it has a delegation which the brick has revoked.
    pub fn is_revoked_delegate(&self, client: ClientId, gfid: &Gfid) -> bool {
        self.revoked.get(&(client, *gfid)) == Some(&true)
    }

    /// Ends the waits for holders that have not answered in time, and returns the calls to retry.
    pub fn expire_recalls(&mut self) -> Vec<ParkedCall> {
        let is_due = |client: ClientId, recall: &PendingRecall| {
            let timeout = if recall.is_extended { self.contact(client).timeout() } else { RECALL_TIMEOUT };
            self.now > recall.since + timeout
        };
        let due: Vec<(ClientId, Gfid)> = self
            .recalls
            .iter()
            .filter(|((client, gfid), recall)| self.writer(gfid).is_none() && is_due(*client, recall))
            .map(|(key, _)| *key)
            .collect();
        due.into_iter().flat_map(|(client, gfid)| self.expire_recall(client, gfid)).collect()
    }

    fn expire_recall(&mut self, client: ClientId, gfid: Gfid) -> Vec<ParkedCall> {
        let holder = self.holders.get(&gfid).into_iter().flatten().find(|holder| holder.client == client);
        let (is_delegate, changed_at) = holder.map_or((false, None), |it| (it.is_delegate, it.changed_at));
        let heard_at = self.contact(client).heard_at;
        let is_active = is_delegate && changed_at.is_some_and(|at| heard_at <= at + ACTIVE_FOR);
        if let Some(recall) = self.recalls.get_mut(&(client, gfid)).filter(|it| is_active && !it.is_extended)
        {
            recall.is_extended = true;
            // Readers have waited only for the holder's kernel cache.
            return self.unpark(&gfid);
        }
        let parked = self.return_lease(client, gfid);
        self.revoked.insert((client, gfid), is_delegate);
        parked
    }
}

#[cfg(test)]
mod tests {
    use gluster_format::ROOT;
    use gluster_format::fop::Effect;
    use gluster_format::lease::TERM;

    use super::*;
    use crate::TICK;

    const HOLDER: ClientId = ClientId(1);
    const OTHER: ClientId = ClientId(2);

    fn time_until_a_change_may_proceed(table: &mut LeaseTable) -> Duration {
        let begun = table.now;
        while table.recall(OTHER, ROOT, Effect::Changes) {
            table.advance(TICK);
            table.expire_recalls();
        }
        table.now - begun
    }

    fn changed_by_the_holder() -> LeaseTable {
        let mut table = LeaseTable::default();
        table.begin_operation(HOLDER, &[ROOT]);
        table.grant(HOLDER, ROOT, true);
        table.end_operation(HOLDER, &[ROOT]);
        table
    }

    #[test]
    fn a_cache_is_revoked_only_after_its_holder_has_stopped_trusting_it() {
        let mut table = changed_by_the_holder();
        table.advance(10 * RECALL_TIMEOUT);
        table.note_renewal(HOLDER);
        let waited = time_until_a_change_may_proceed(&mut table);
        assert!(TERM < waited && waited <= RECALL_TIMEOUT + TICK, "{waited:?}");
        assert_eq!(table.take_evicted(), []);
    }

    #[test]
    fn a_holder_that_was_changing_the_inode_gets_its_ping_timeout() {
        for seconds in [20, 42, 100] {
            let mut table = changed_by_the_holder();
            let timeout = Duration::from_secs(seconds);
            table.set_ping_timeout(HOLDER, timeout);
            assert_eq!(
                time_until_a_change_may_proceed(&mut table),
                timeout + ping_timeout::RESUME_MARGIN + TICK
            );
        }
    }

    #[test]
    fn a_holder_that_is_silent_for_its_ping_timeout_is_not_waited_for_and_is_told_when_it_returns() {
        let mut table = changed_by_the_holder();
        table.advance(table.contact(HOLDER).timeout() + TICK);
        assert_eq!(time_until_a_change_may_proceed(&mut table), Duration::ZERO);
        assert!(table.take_upcalls().is_empty() && table.is_revoked_delegate(HOLDER, &ROOT));
        assert_eq!(table.note_renewal(HOLDER), [Upcall::new(HOLDER, Callback::RecallLease, &ROOT)]);
        assert!(table.note_renewal(HOLDER).is_empty());
    }

    #[test]
    fn a_shorter_silence_leaves_the_holder_time_to_answer() {
        let mut table = changed_by_the_holder();
        table.advance(table.contact(HOLDER).timeout());
        assert!(time_until_a_change_may_proceed(&mut table) > RECALL_TIMEOUT);
    }

    #[test]
    fn a_revoked_lease_is_not_granted_again_before_it_is_returned() {
        let mut table = changed_by_the_holder();
        time_until_a_change_may_proceed(&mut table);
        table.advance(RECALL_TIMEOUT);
        assert!(table.is_revoked_delegate(HOLDER, &ROOT) && !table.grant(HOLDER, ROOT, true).is_leased);
        table.return_lease(HOLDER, ROOT);
        assert!(!table.is_revoked_delegate(HOLDER, &ROOT) && table.grant(HOLDER, ROOT, true).is_leased);
    }
}
