use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Create, Request, SetXattr, Write};
use gluster_format::journal::{DIRECTORY, HEADER, Record, segment_name};
use gluster_format::open_flags::{O_CREAT, O_RDWR, O_TRUNC};
use gluster_format::{ROOT, quota};

use crate::Policy;
use crate::test_brick::{File, TestBrick, gfid_xdata};

fn policy() -> Policy {
    Policy { keeps_journal: true, ..Policy::default() }
}

fn records(brick: &TestBrick, segment: u64) -> Vec<Record> {
    brick.flush_journal();
    let bytes = std::fs::read(brick.path_of(DIRECTORY).join(segment_name(segment))).unwrap();
    let mut rest = bytes.strip_prefix(HEADER).unwrap();
    std::iter::from_fn(|| Record::read(&mut rest).unwrap()).collect()
}

#[test]
fn adjacent_writes_share_a_record_and_a_rebalance_has_none() {
    let Some(brick) = TestBrick::new("adjacent_writes_share_a_record", policy()) else { return };
    let file @ File { gfid, fd } = brick.create("file");
    for offset in [0, 4, 8, 100] {
        brick.call(&Request::Write(Write { gfid, fd, offset, size: 4, ..Write::default() })).unwrap();
    }
    brick.caller.set((-3, b""));
    brick.truncate(file).unwrap();
    assert_eq!(
        records(&brick, 0),
        [Record::Entry(ROOT, b"file".to_vec()), Record::Data(gfid, 0, 12), Record::Data(gfid, 100, 104)]
    );
}

#[test]
fn a_create_that_truncates_and_a_new_limit_have_records() {
    let Some(brick) = TestBrick::new("a_create_that_truncates_has_a_record", policy()) else { return };
    let file = brick.create("file");
    let flags = O_CREAT | O_RDWR | O_TRUNC;
    let xdata = gfid_xdata(&[7; 16]);
    let create = Create { parent: ROOT, flags, mode: 0o644, umask: 0, name: b"file"[..].into(), xdata };
    brick.call(&Request::Create(create)).unwrap();
    brick.caller.set((-3, b""));
    let values = Dict::from_iter([(quota::LIMIT.as_bytes(), Value::Binary(vec![0; 16].into()))]);
    brick.call(&Request::SetXattr(SetXattr { gfid: ROOT, values, ..SetXattr::default() })).unwrap();
    assert_eq!(records(&brick, 0)[1..], [Record::Data(file.gfid, 0, u64::MAX), Record::Attributes(ROOT)]);
}

#[test]
fn an_idle_journal_shows_that_it_is_complete() {
    let Some(brick) = TestBrick::new("an_idle_journal_shows_that_it_is_complete", policy()) else { return };
    let segment = std::fs::File::open(brick.path_of(DIRECTORY).join(segment_name(0))).unwrap();
    segment.set_modified(std::time::UNIX_EPOCH).unwrap();
    brick.flush_journal();
    assert!(segment.metadata().unwrap().modified().unwrap().elapsed().unwrap().as_secs() < 60);
}

#[test]
fn only_a_journal_that_was_not_closed_has_a_gap() {
    let Some(brick) = TestBrick::new("only_a_journal_that_was_not_closed_has_a_gap", policy()) else {
        return;
    };
    let brick = brick.reopen(policy());
    assert_eq!(records(&brick, 1), []);
    brick.close_journal();
    std::fs::remove_file(brick.path_of(DIRECTORY).join("closed")).unwrap();
    let brick = brick.reopen(policy());
    assert_eq!(records(&brick, 2), [Record::Gap]);
    assert!(!brick.reopen(Policy::default()).path_of(DIRECTORY).exists());
}
