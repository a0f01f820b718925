//! Tests of replies and recalls that overtake each other. A multi-threaded brick causes that; the simulated
//! one does not.

use gluster_format::ROOT;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{EntryLk, EntryLockCommand, Lookup, Open, SetAttr, Stat, Unlink};
use gluster_format::lease::{Facts, Grant, KERNEL_CACHE_MAX};

use super::*;

const NOW: Duration = Duration::ZERO;

fn stat() -> Request<'static> {
    Request::Stat(Stat { gfid: ROOT, ..Stat::default() })
}

fn change() -> Request<'static> {
    Request::SetAttr(SetAttr { gfid: ROOT, ..SetAttr::default() })
}

fn lock(command: EntryLockCommand) -> Request<'static> {
    Request::EntryLk(EntryLk { gfid: ROOT, command: command as u32, ..EntryLk::default() })
}

impl Session {
    fn send_request(&mut self, request: &Request<'_>) -> InFlightCall {
        self.send(NOW, &Caller::default(), CompoundPurpose::Request(request), &mut Vec::new())
    }

    fn receive_grant(&mut self, sent: InFlightCall) {
        self.receive_facts(sent, Facts::default());
    }

    fn receive_facts(&mut self, sent: InFlightCall, facts: Facts<'_>) {
        let grant = Grant { gfid: ROOT, is_leased: true, is_delegated: true, facts: Some(facts) };
        let record =
            Statement { grants: Listing(vec![grant]), ..Statement::default() }.encode_with_reply(&[0; 8]);
        self.receive(NOW, sent, RawReply { record, results: 0 }).unwrap();
    }

    fn replies_locally(&mut self, request: &Request<'_>) -> bool {
        self.try_reply_locally(NOW, &Caller::default(), request).is_some()
    }
}

fn leased() -> Session {
    let mut session = Session::default();
    let sent = session.send_request(&stat());
    session.receive_grant(sent);
    assert!(session.replies_locally(&stat()));
    session
}

#[test]
fn nothing_is_answered_after_the_term() {
    assert!(leased().try_reply_locally(TERM, &Caller::default(), &stat()).is_none());
}

#[test]
fn a_lock_goes_to_a_brick_that_has_not_answered_lately() {
    for (now, is_local) in [(FRESH_FOR, true), (2 * FRESH_FOR, false)] {
        let reply = leased().try_reply_locally(now, &Caller::default(), &lock(EntryLockCommand::TryLock));
        assert_eq!(reply.is_some(), is_local);
    }
}

#[test]
fn a_grant_that_its_recall_has_overtaken_is_void() {
    let mut session = Session::default();
    let since = LogicalTime::now();
    let sent = session.send_request(&stat());
    assert_eq!(session.recall(NOW, Recall::Inode(ROOT)), [ROOT]);
    session.return_lease(ROOT);
    session.receive_grant(sent);
    assert!(!session.replies_locally(&stat()));
    assert_eq!(session.coverage(&ROOT, since), LeaseCoverage::Uncovered);
}

#[test]
fn changes_that_overlap_leave_no_attributes() {
    let mut session = leased();
    for sent in
        [session.send_request(&change()), session.send_request(&change()), session.send_request(&stat())]
    {
        assert!(!session.replies_locally(&stat()));
        session.receive_grant(sent);
    }
    assert!(!session.replies_locally(&stat()));
}

#[test]
fn an_open_goes_to_the_brick_while_an_unknown_inode_is_being_removed() {
    let mut session = leased();
    let open = Request::Open(Open { gfid: ROOT, ..Open::default() });
    let unlink = Unlink { parent: [7; 16], name: b"a"[..].into(), ..Unlink::default() };
    let sent = session.send_request(&Request::Unlink(unlink));
    assert!(!session.replies_locally(&open));
    session.receive_grant(sent);
    let sent = session.send_request(&stat());
    session.receive_grant(sent);
    assert!(session.replies_locally(&open));
}

#[test]
fn a_lock_that_was_granted_here_goes_to_the_brick_with_the_lease() {
    let mut session = leased();
    assert!(session.replies_locally(&lock(EntryLockCommand::TryLock)));
    assert!(!session.replies_locally(&lock(EntryLockCommand::TryLock)), "the brick decides conflicts");
    session.recall(NOW, Recall::Inode(ROOT));
    session.return_lease(ROOT);
    let mut bytes = Vec::new();
    session.send(NOW, &Caller::default(), CompoundPurpose::Renewal, &mut bytes);
    let compound = Compound::read(&mut Reader::new(&bytes)).unwrap();
    let announced: Vec<_> = compound.deferred.0.iter().map(|deferred| deferred.unpack().unwrap().1).collect();
    assert_eq!((announced, &compound.returned.0), (vec![lock(EntryLockCommand::TryLock)], &vec![ROOT]));
    assert!(!session.replies_locally(&lock(EntryLockCommand::Unlock)));
}

#[test]
fn an_evicted_lease_is_returned_when_the_kernel_has_forgotten() {
    let mut session = Session::default();
    session.set_cache_limit(0);
    let sent = session.send_request(&stat());
    session.receive_grant(sent);
    for (now, is_returned) in [(KERNEL_CACHE_MAX, false), (3 * KERNEL_CACHE_MAX, true)] {
        session.send(now, &Caller::default(), CompoundPurpose::Renewal, &mut Vec::new());
        assert_eq!(session.is_idle(), is_returned);
    }
}

#[test]
fn forgotten_attributes_are_cached_again_by_the_next_reply() {
    let mut session = leased();
    session.forget_attributes(&ROOT);
    assert!(!session.replies_locally(&stat()));
    let sent = session.send_request(&stat());
    session.receive_grant(sent);
    assert!(session.replies_locally(&stat()));
}

#[test]
fn lookups_that_keep_missing_prefetch_growing_pages() {
    let mut session = leased();
    let pages = (0..200).filter_map(|_| session.cache.note_miss(NOW, &ROOT)).map(|page| page.names_max);
    assert_eq!(Vec::from_iter(pages), [256, 64, 128, 192]);
}

#[test]
fn a_dispersed_inode_is_looked_up_locally_only_outside_transactions() {
    let keys = ["trusted.ec.dirty", "trusted.ec.journal", crate::keys::LOCKS_IN_DOMAIN];
    let xdata = Dict::from_iter(keys.map(|key| (key.as_bytes(), Value::Uint(0))));
    let lookup = Request::Lookup(Lookup { gfid: ROOT, xdata, ..Lookup::default() });
    for (stored, has_other_xattrs, is_local) in [
        (Some((keys[0], 0)), false, true),
        (Some((keys[0], 1)), false, false),
        (Some((keys[1], 1)), false, false),
        (None, true, false),
    ] {
        let mark = |(key, byte): (&'static str, u8)| (key.as_bytes(), Value::Binary(vec![byte; 16].into()));
        let mut session = Session::default();
        let sent = session.send_request(&stat());
        let xattrs = Dict::from_iter(stored.map(mark));
        session.receive_facts(sent, Facts { xattrs, has_other_xattrs, ..Facts::default() });
        assert_eq!(session.replies_locally(&lookup), is_local, "{stored:?}");
    }
}

#[test]
fn the_brick_checks_a_users_open_of_a_fragment() {
    let open = Request::Open(Open { gfid: ROOT, ..Open::default() });
    for (key, uid, is_local) in
        [("trusted.ec.size", 0, true), ("trusted.ec.size", 9, false), ("trusted.afr.dirty", 9, true)]
    {
        let xattrs = Dict::from_iter([(key.as_bytes(), Value::Binary(vec![0; 8].into()))]);
        let mut session = Session::default();
        let sent = session.send_request(&stat());
        session.receive_facts(sent, Facts { xattrs, ..Facts::default() });
        let caller = Caller { uid, ..Caller::default() };
        assert_eq!(session.try_reply_locally(NOW, &caller, &open).is_some(), is_local, "{key} as {uid}");
    }
}

#[test]
fn a_tree_removal_is_announced_with_the_next_call() {
    let mut session = Session::default();
    assert!(session.announce_tree_removal(ROOT));
    assert!(session.has_prelude());
}
