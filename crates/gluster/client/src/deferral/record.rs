//! One deferred operation, in a buffer that outlives the process.

use gluster_format::Gfid;
use gluster_format::deferral::{Amendment, Header, Kind};
use gluster_format::write_delegation::Timestamp;
use gluster_format::xdr::{Reader, Xdr};

use crate::volume::Effect;
use crate::{Buffer, BufferStore, Result, SetAttributes};

/// The room for a new file's record. A larger file continues with write-behind.
const FILE_BYTES: usize = 128 << 10;

/// The inodes whose write delegations an operation needs.
pub(crate) fn pinned_by(header: &Header<'_>) -> impl Iterator<Item = Gfid> + use<> {
    let own = matches!(header.kind, Kind::Create | Kind::MkDir | Kind::RmDir).then_some(header.gfid);
    own.into_iter().chain([header.parent])
}

pub(super) fn amendment<'a>(time: Timestamp, changes: &SetAttributes, data: &'a [u8]) -> Amendment<'a> {
    let [atime, mtime] =
        [changes.atime, changes.mtime].map(|time| time.map(|(s, nsec)| Timestamp { s, nsec }));
    let SetAttributes { mode, uid, gid, .. } = *changes;
    Amendment { time, mode, uid, gid, atime, mtime, data: data.into() }
}

pub(crate) struct Record(Box<dyn Buffer>);

impl Record {
    /// Returns `None` if the store is exhausted.
    pub fn new(store: &dyn BufferStore, header: &Header<'_>, first: Option<&Amendment<'_>>) -> Option<Self> {
        let mut encoded: Vec<u8> = Vec::with_capacity(512);
        header.write(&mut encoded);
        first.inspect(|amendment| amendment.write(&mut encoded));
        let room: usize = if header.kind == Kind::Create { FILE_BYTES } else { 0 };
        let mut buffer: Box<dyn Buffer> = store.allocate(encoded.len().max(room))?;
        assert!(buffer.append([&encoded, &[]]), "the buffer was allocated for this record");
        Some(Self(buffer))
    }

    /// Takes the records out of a dead process's buffers, oldest first.
    pub fn inherit(buffers: &mut Vec<Box<dyn Buffer>>) -> Vec<Self> {
        let own = buffers.extract_if(.., |buffer| Header::read(&mut Reader::new(buffer.bytes())).is_ok());
        let mut records: Vec<Self> = own.map(Self).collect();
        records.sort_by_cached_key(|record| record.header().sequence);
        records
    }

    fn split(&self) -> (Header<'_>, Reader<'_>) {
        let mut from = Reader::new(self.0.bytes());
        (Header::read(&mut from).expect("a record starts with a header"), from)
    }

    pub fn header(&self) -> Header<'_> {
        self.split().0
    }

    /// Returns false if the buffer is full.
    pub fn amend(&mut self, amendment: &Amendment<'_>) -> bool {
        if amendment.data.len() > FILE_BYTES {
            return false;
        }
        let mut encoded: Vec<u8> = Vec::with_capacity(96 + amendment.data.len());
        amendment.write(&mut encoded);
        self.0.append([&encoded, &[]])
    }

    pub fn effect(&self) -> Effect {
        let (header, mut from) = self.split();
        let mut sum = Effect { ctime: header.time.into(), ..Effect::default() };
        while !from.rest().is_empty()
            && let Ok(Amendment { time, mode, uid, gid, atime, mtime, data }) = Amendment::read(&mut from)
        {
            let [atime, mtime] = [atime, mtime].map(|time| time.map(Into::into));
            sum.changes = SetAttributes { mode, uid, gid, atime, mtime }.after(sum.changes);
            sum.ctime = sum.ctime.max(time.into());
            sum.contents.extend_from_slice(&data);
        }
        sum
    }

    pub fn discard(mut self, outcome: Result<()>) {
        if let Err(errno) = outcome {
            self.0.set_failure(errno);
        }
        self.0.discard();
    }
}
