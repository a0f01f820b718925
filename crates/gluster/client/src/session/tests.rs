//! Tests of replies and recalls that overtake each other. A multi-threaded brick causes that; the simulated
//! one does not.

use gluster_format::ROOT;
use gluster_format::fop::{EntryLk, EntryLockCommand, SetAttr, Stat};
use gluster_format::lease::{Facts, Grant, HANDED_ON_MAX};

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
    fn ask(&mut self, request: &Request<'_>) -> Sent {
        self.send(NOW, &Caller::default(), Errand::Request(request), &mut Vec::new())
    }

    fn granted(&mut self, sent: Sent) {
        let grant = Grant { gfid: ROOT, is_leased: true, is_delegated: true, facts: Some(Facts::default()) };
        let record = Statement { grants: Listing(vec![grant]), ..Statement::default() }.before(&[0; 8]);
        self.receive(NOW, sent, Answer { record, results: 0 }).unwrap();
    }

    fn knows(&mut self, request: &Request<'_>) -> bool {
        self.answer(NOW, &Caller::default(), request).is_some()
    }
}

fn leased() -> Session {
    let mut session = Session::default();
    let sent = session.ask(&stat());
    session.granted(sent);
    assert!(session.knows(&stat()));
    session
}

#[test]
fn nothing_is_answered_after_the_term() {
    assert!(leased().answer(TERM, &Caller::default(), &stat()).is_none());
}

#[test]
fn a_grant_that_its_recall_has_overtaken_is_void() {
    let (mut session, since) = (Session::default(), Moment::now());
    let sent = session.ask(&stat());
    assert!(session.recall(ROOT));
    session.give_back(ROOT);
    session.granted(sent);
    assert!(!session.knows(&stat()));
    assert_eq!(session.cover(&ROOT, since), Cover::Uncovered);
}

#[test]
fn changes_that_overlap_leave_no_attributes() {
    let mut session = leased();
    for sent in [session.ask(&change()), session.ask(&change()), session.ask(&stat())] {
        assert!(!session.knows(&stat()));
        session.granted(sent);
    }
    assert!(!session.knows(&stat()));
}

#[test]
fn a_lock_that_was_granted_here_goes_to_the_brick_with_the_lease() {
    let mut session = leased();
    assert!(session.knows(&lock(EntryLockCommand::TryLock)));
    assert!(!session.knows(&lock(EntryLockCommand::TryLock)), "the brick decides conflicts");
    session.recall(ROOT);
    session.give_back(ROOT);
    let mut bytes = Vec::new();
    session.send(NOW, &Caller::default(), Errand::Renewal, &mut bytes);
    let compound = Compound::read(&mut Reader::new(&bytes)).unwrap();
    let announced: Vec<_> = compound.deferred.0.iter().map(|deferred| deferred.unpack().unwrap().1).collect();
    assert_eq!((announced, &compound.returned.0), (vec![lock(EntryLockCommand::TryLock)], &vec![ROOT]));
    assert!(!session.knows(&lock(EntryLockCommand::Unlock)));
}

#[test]
fn an_evicted_lease_is_returned_when_the_kernel_has_forgotten() {
    let mut session = Session::default();
    session.limit(0);
    let sent = session.ask(&stat());
    session.granted(sent);
    for (now, is_returned) in [(HANDED_ON_MAX, false), (3 * HANDED_ON_MAX, true)] {
        session.send(now, &Caller::default(), Errand::Renewal, &mut Vec::new());
        assert_eq!(session.is_idle(), is_returned);
    }
}
