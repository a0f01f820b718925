//! What is said of each thing that is done.

use serde::{Deserialize, Serialize};

/// A line of a worker.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Event {
    /// Who: one thread of one worker.
    pub who: (u32, u32),
    /// When, in nanoseconds of `CLOCK_MONOTONIC`.
    pub at_ns: u64,
    /// What.
    pub what: What,
}

/// Each thread calls, then returns, then calls again.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum What {
    /// It is about to do this.
    Call(Act),
    /// It is done.
    Return(Outcome),
    /// Something that must not be. The thread has ended.
    Broken(String),
}

/// Something that is done. Values are never used twice.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub enum Act {
    /// All of a small file is written at once.
    Write(u32, u64),
    /// It is read.
    Read(u32),
    /// The same with a file that is mapped into memory.
    Store(u32, u64),
    /// It is looked at there.
    Load(u32),
    /// A file gets the value as its user and group.
    Chown(u32, u64),
    /// They are read.
    Stat(u32),
    /// A value is appended to the log.
    Append(u64),
    /// All of the log is read.
    ReadLog,
    /// A name gets a value.
    Make(u32, u64),
    /// A name gets a value by a rename that replaces what it had.
    Replace(u32, u64),
    /// It is removed.
    Remove(u32),
    /// It becomes another one that is not there.
    Rename(u32, u32),
    /// Its value is read.
    Look(u32),
    /// A file of this name appears in a directory.
    Enter(u64),
    /// It goes.
    Leave(u64),
    /// The directory is listed.
    List,
    /// A file is locked, and in that shelter a number is read and the next one written.
    Count(Shelter),
}

/// How it is locked.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Shelter {
    /// flock(2).
    Whole,
    /// Some of its bytes, by fcntl(2).
    Bytes,
}

/// What came of it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Outcome {
    /// Done.
    Done,
    /// It cannot be: the name is there already, or is not.
    Refused,
    /// A value.
    Value(u64),
    /// Some.
    Values(Vec<u64>),
}

/// A value of the log.
pub const LOG_RECORD_BYTES: usize = 8;
