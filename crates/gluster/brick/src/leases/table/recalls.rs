//! What becomes of a recall that the holder does not answer.
//!
//! | The holder | Others wait for | Then |
//! |---|---|---|
//! | only caches the inode | [`RECALL_TIMEOUT`] | the lease is revoked |
//! | was changing it, and so may hold locks that it has granted itself | its ping timeout | the lease is revoked |
//! | has a write delegation | its ping timeout | others may read; changes wait for as long as the connection lives |
//!
//! The connection always stays, and with it the holder's POSIX locks and buffered changes. Once a holder has let a
//! lease be revoked, the waits for its others count from when it was last heard, so that they do not add up.
//!
//! *Invariant:* no change is executed under a lock that a client has granted itself on a revoked delegation. The
//! client's changes of the inode wait until it returns the lease, and it is disconnected if it then announces a lock.

use std::time::Duration;

use gluster_format::lease::RECALL_TIMEOUT;
use gluster_format::{Gfid, ping_timeout};

use super::LeaseTable;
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
    /// The holder gets the recall before any reply that could renew its leases.
    is_sent: bool,
}

impl PendingRecall {
    pub const fn new(now: Duration) -> Self {
        Self { since: now, is_extended: false, is_sent: false }
    }

    pub const fn since(&self) -> Duration {
        self.since
    }
}

impl LeaseTable {
    pub fn set_ping_timeout(&mut self, client: ClientId, timeout: Duration) {
        self.usage.entry(client).or_default().contact.ping_timeout = timeout;
    }

    /// Records a call whose reply renews the client's leases.
    pub fn note_renewal(&mut self, client: ClientId) {
        self.usage.entry(client).or_default().contact.note_call(self.now);
    }

    pub(super) fn contact(&self, client: ClientId) -> Contact {
        self.usage.get(&client).map(|usage| usage.contact).unwrap_or_default()
    }

    /// Whether the client may believe that it has a delegation which the brick has revoked.
    pub fn is_revoked_delegate(&self, client: ClientId, gfid: &Gfid) -> bool {
        self.revoked.get(&(client, *gfid)) == Some(&true)
    }

    fn has_revoked_leases(&self, client: ClientId) -> bool {
        self.revoked.range((client, [0; 16])..=(client, [u8::MAX; 16])).next().is_some()
    }

    fn is_due(&self, client: ClientId, gfid: &Gfid) -> bool {
        let Some(recall) = self.recalls.get(&(client, *gfid)) else { return false };
        let contact = self.contact(client);
        let is_stalled = recall.is_sent && self.has_revoked_leases(client);
        let since = if is_stalled { recall.since.min(contact.heard_at) } else { recall.since };
        let timeout = if recall.is_extended { contact.timeout() } else { RECALL_TIMEOUT };
        self.writer(gfid).is_none() && self.now > since + timeout
    }

    /// Records that a recall is on the holder's connection. Returns the calls that need not wait for the answer.
    pub fn note_recall_sent(&mut self, client: ClientId, gfid: Gfid) -> Vec<ParkedCall> {
        self.recalls.entry((client, gfid)).and_modify(|recall| recall.is_sent = true);
        self.expire_if_due(client, gfid)
    }

    /// Ends the waits for holders that have not answered in time, and returns the calls to retry.
    pub fn expire_recalls(&mut self) -> Vec<ParkedCall> {
        let recalled: Vec<(ClientId, Gfid)> = self.recalls.keys().copied().collect();
        recalled.into_iter().flat_map(|(client, gfid)| self.expire_if_due(client, gfid)).collect()
    }

    fn expire_if_due(&mut self, client: ClientId, gfid: Gfid) -> Vec<ParkedCall> {
        let mut parked = Vec::new();
        // An extension may be over as soon as it begins.
        while self.is_due(client, &gfid) {
            parked.extend(self.expire_recall(client, gfid));
        }
        parked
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
            let (mut table, timeout) = (changed_by_the_holder(), Duration::from_secs(seconds));
            table.set_ping_timeout(HOLDER, timeout);
            assert_eq!(
                time_until_a_change_may_proceed(&mut table),
                timeout + ping_timeout::RESUME_MARGIN + TICK
            );
        }
    }

    /// The holder has further leases, on `[2; 16]` and `[3; 16]`, and has not answered the recall of the root's.
    fn stalled() -> LeaseTable {
        let mut table = changed_by_the_holder();
        table.grant(HOLDER, [2; 16], true);
        table.grant(HOLDER, [3; 16], true);
        table.begin_operation(HOLDER, &[[3; 16]]);
        table.end_operation(HOLDER, &[[3; 16]]);
        time_until_a_change_may_proceed(&mut table);
        table
    }

    #[test]
    fn a_stalled_holder_loses_further_leases_as_soon_as_their_recalls_are_sent() {
        let mut table = stalled();
        for gfid in [[2; 16], [3; 16]] {
            assert!(table.recall(OTHER, gfid, Effect::Changes));
            table.expire_recalls();
            assert!(table.recall(OTHER, gfid, Effect::Changes), "a renewal could overtake the recall");
            table.note_recall_sent(HOLDER, gfid);
            assert!(!table.recall(OTHER, gfid, Effect::Changes));
        }
    }

    #[test]
    fn a_holder_that_is_heard_again_gets_the_whole_timeout() {
        let mut table = stalled();
        table.recall(OTHER, [2; 16], Effect::Changes);
        table.note_renewal(HOLDER);
        table.note_recall_sent(HOLDER, [2; 16]);
        table.advance(RECALL_TIMEOUT);
        table.expire_recalls();
        assert!(table.recall(OTHER, [2; 16], Effect::Changes));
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
