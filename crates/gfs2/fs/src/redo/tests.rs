//! Tests of writing and reading redo records.

use std::os::unix::fs::FileExt;
use std::sync::Arc;

use gfs2_format::quota::StatfsChange;

use super::request::RequestSlots;
use super::{RedoLog, RedoOp};
use crate::transaction::cache::BufferState;
use crate::transaction::data_write::{DataWrite, WriteSource};

fn begin(redo: &mut RedoLog, byte: u8) {
    let before = [0; 512];
    let mut after = [0; 512];
    after[40] = byte;
    redo.begin();
    redo.change(7, BufferState::Metadata, Some(&before), &after);
}

fn append(redo: &mut RedoLog, sequence: u64, byte: u8, writes: &[DataWrite]) -> Option<u64> {
    begin(redo, byte);
    redo.end(sequence, None, StatfsChange::default(), writes).unwrap()
}

fn append_for(request: u64, redo: &mut RedoLog, sequence: u64, byte: u8) {
    begin(redo, byte);
    redo.end(sequence, Some(&RequestSlots::default().tag(request)), StatfsChange::default(), &[]).unwrap();
}

#[test]
fn the_next_process_reads_uncommitted_records() {
    let mut redo = RedoLog::new().unwrap();
    for sequence in 5..8 {
        append_for(sequence * 10, &mut redo, sequence, sequence as u8);
        append(&mut redo, sequence, 1, &[]);
    }
    let left = RedoLog::inherit(redo.memory.try_clone().unwrap().into()).unwrap();
    let requests = |after| {
        let records = left.records(after).unwrap();
        records.iter().map(|record| record.request).collect::<Vec<_>>()
    };
    assert_eq!(requests(5), [60, 0, 70, 0]);
    assert_eq!(requests(6), [70, 0]);
    assert!(requests(7).is_empty());
    let mut bytes = vec![0; 8];
    bytes[0] = 6;
    let change = RedoOp::Change { addr: 7, state: BufferState::Metadata, is_new: false, at: 40, bytes };
    assert_eq!(left.records(5).unwrap()[0].steps, [change]);
}

#[test]
fn completed_requests_survive_many_restarts() {
    let mut redo = RedoLog::new().unwrap();
    let memory = Arc::clone(&redo.memory);
    let run_process = |request| {
        let mut next = RedoLog::inherit(memory.try_clone().unwrap().into()).unwrap();
        append_for(request, &mut next, request, 1);
    };
    let known = |redo: &mut RedoLog, after| {
        let records = redo.records(after).unwrap();
        let mut known = Vec::from_iter(redo.take_over(&records).unwrap());
        known.sort_unstable();
        known
    };
    run_process(1);
    // Simulate a crash before the request ID was stored.
    redo.memory.write_all_at(&[0; super::PAGE_BYTES as usize], super::REQUEST_SLOTS_OFFSET).unwrap();
    assert_eq!(known(&mut redo, 0), [1]);
    redo.clear().unwrap();
    for request in 2..2000 {
        run_process(request);
        // Treat the transaction as committed, so that its record no longer counts.
        let ids = known(&mut redo, request);
        assert_eq!(*ids.last().unwrap(), request);
        assert!(ids.contains(&request.saturating_sub(500).max(1)), "{ids:?}");
    }
}

#[test]
fn completed_writes_are_not_redone() {
    let mut redo = RedoLog::new().unwrap();
    let write = |offset| DataWrite { offset, source: WriteSource::Bytes(vec![1, 2, 3]) };
    let done = append(&mut redo, 1, 1, &[write(4096)]).unwrap();
    append(&mut redo, 1, 2, &[write(8192)]).unwrap();
    redo.write_marker().mark_written(done).unwrap();
    let records = redo.records(0).unwrap();
    assert_eq!((records[0].steps.len(), records[1].steps.len()), (1, 2));
    assert_eq!(records[1].steps[1], RedoOp::Write { offset: 8192, bytes: vec![1, 2, 3] });
}

#[test]
fn new_blocks_are_zeroed_unless_their_payload_was_written() {
    let mut redo = RedoLog::new().unwrap();
    let write =
        |offset, is_first| DataWrite { offset, source: WriteSource::Payload { range: 5..9, is_first } };
    let record = append(&mut redo, 1, 1, &[write(4096, false), write(8192, true)]).unwrap();
    assert_eq!(redo.records(0).unwrap()[0].steps[1..], [RedoOp::Zeroes { offset: 8192, len: 4 }]);
    redo.write_marker().mark_written(record).unwrap();
    assert_eq!(redo.records(0).unwrap()[0].steps.len(), 1);
}

#[test]
fn a_torn_record_is_ignored() {
    let mut redo = RedoLog::new().unwrap();
    append(&mut redo, 1, 1, &[]);
    append(&mut redo, 1, 2, &[]);
    let end = super::area_offset(1) + redo.area.bytes - 1;
    redo.memory.write_all_at(&[9], end).unwrap();
    assert_eq!(redo.records(0).unwrap().len(), 1);
    redo.clear().unwrap();
    assert!(redo.records(0).unwrap().is_empty());
}

#[test]
fn a_request_keeps_its_slot_until_it_ends() {
    let mut redo = RedoLog::new().unwrap();
    let slots = RequestSlots::default();
    let unanswered = slots.tag(1);
    let mut record = |tag: &super::RedoTag<'_>| {
        begin(&mut redo, 1);
        redo.end(1, Some(tag), StatfsChange::default(), &[]).unwrap();
    };
    record(&unanswered);
    (2..2000).for_each(|request| record(&slots.tag(request)));
    assert_eq!(redo.take_over(&[]).unwrap(), [1, 1999].into_iter().collect());
}
