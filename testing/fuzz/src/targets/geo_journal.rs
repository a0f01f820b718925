//! Fuzzes the journal that a brick keeps for geo-replication. The first byte tells how often the rest is repeated, so
//! that records cross the end of a page. The result is both of the journal's two segments.

use std::io;

use gluster_format::journal::{HEADER, Record};
use gluster_geo::{Cursor, Page, Segments, page_bytes};

/// More pages than any input has.
const PAGES_MAX: usize = 100;

struct Journal {
    segment: Vec<u8>,
    count: u64,
}

impl Segments for Journal {
    fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        Ok((0..self.count).map(|number| (number, self.segment.len() as u64)).collect())
    }

    fn read(&self, (_, offset): (u64, u64), size: u64) -> io::Result<Vec<u8>> {
        let rest = &self.segment[offset as usize..];
        Ok(rest[..rest.len().min(size as usize)].to_vec())
    }
}

/// `input` without its first byte, whose `header_bytes` are followed by repetitions of the rest.
pub fn expand(input: &[u8], header_bytes: usize) -> Vec<u8> {
    let Some((repetitions, content)) = input.split_first() else { return Vec::new() };
    let (header, body) = content.split_at(content.len().min(header_bytes));
    [header, &body.repeat(usize::from(*repetitions))].concat()
}

/// Reads pages from `cursor` to the end, and checks that each record could have come from a file system.
pub fn drain(mut cursor: Option<Cursor>, read: impl Fn(Option<Cursor>) -> io::Result<Page>) {
    for _ in 0..PAGES_MAX {
        let page = read(cursor).expect("damage is a gap, and does not stop the session");
        page.records.iter().for_each(check);
        if page.backlog_bytes == 0 {
            return;
        }
        cursor = Some(page.next);
    }
    panic!("the records do not end");
}

fn check(record: &Record) {
    match record {
        Record::Entry(_, name) => {
            assert!(!matches!(&name[..], b"" | b"." | b".."), "{record:?}");
            assert!(name.len() <= 255 && !name.contains(&b'/') && !name.contains(&0), "{record:?}");
        }
        Record::Data(_, start, end) => assert!(start <= end, "{record:?}"),
        Record::Gap | Record::Attributes(_) => {}
    }
}

pub fn run(input: &[u8]) {
    let mut from = input.get(1 + HEADER.len()..).unwrap_or_default();
    let mut before = from;
    while let Ok(Some(record)) = Record::read(&mut from) {
        let mut written = Vec::new();
        record.write(&mut written);
        assert_eq!(written, before[..before.len() - from.len()]);
        before = from;
    }
    let start = Page::of_journal(&Journal { segment: HEADER.to_vec(), count: 0 }, None, page_bytes(1), 0)
        .expect("memory");
    let journal = Journal { segment: expand(input, HEADER.len()), count: 2 };
    drain(Some(start.next), |cursor| Page::of_journal(&journal, cursor, page_bytes(usize::MAX), 0));
}
