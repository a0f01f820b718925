//! The events that workers log, which make up a history.

use serde::{Deserialize, Serialize};

/// One line of a test worker's log: the call or the return of one file operation, with its thread and time.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Event {
    /// The number of the test worker that logged the event, and the number of the thread within that worker.
    #[serde(rename = "who")]
    pub thread: (u32, u32),
    /// The time in nanoseconds, on `CLOCK_MONOTONIC` or the time stamp counter.
    pub at_ns: u64,
    #[serde(rename = "what")]
    pub kind: EventKind,
}

/// Whether a line in a test worker's log records the start or the end of a file operation. Each thread
/// alternates between `Call` and `Return`.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum EventKind {
    /// The test worker's thread is about to start this operation.
    Call(FileOperation),
    /// The operation that the test worker's thread called last has returned with this outcome.
    Return(Outcome),
    /// The test worker's file operation failed unexpectedly, with this message, and its thread has stopped.
    Broken(String),
}

/// An operation of the linearizability test on files that all workers share. A `u32` field selects a file or
/// name. A `u64` field is a value that is unique within the test run.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub enum FileOperation {
    /// Overwrites the one-page test file with this number with a value, in one write.
    Write(u32, u64),
    /// Reads the value in the one-page test file with this number.
    Read(u32),
    /// Writes a value to the test file with this number, through a shared memory mapping.
    Store(u32, u64),
    /// Reads the value in the test file with this number, through a shared memory mapping.
    Load(u32),
    /// Sets the owner and group of the test file with this number to the two 32-bit halves of a value.
    Chown(u32, u64),
    /// Reads the owner and group of the test file with this number, combined into one 64-bit value.
    Stat(u32),
    /// Appends this value to the file that all test workers append to.
    Append(u64),
    /// Reads all values from the file that the test workers append to.
    ReadLog,
    /// Creates a symbolic link, unless its name exists. The first field selects the name by number, and the
    /// second is the value to store as the link's target.
    Make(u32, u64),
    /// Replaces a symbolic link by renaming a new one over it. The first field selects the name by number,
    /// and the second is the value to store as the new link's target.
    Replace(u32, u64),
    /// Removes the symbolic link with the numbered name, if it exists.
    Remove(u32),
    /// Renames a symbolic link, unless the new name exists. The two fields select the old and the new name by
    /// number.
    Rename(u32, u32),
    /// Reads the value that is stored as a symbolic link's target, with readlink(2). The field selects the
    /// link's name by number.
    Look(u32),
    /// Creates a file whose name is this value in the directory that the test workers list.
    Enter(u64),
    /// Removes the file whose name is this value from the directory that the test workers list.
    Leave(u64),
    /// Lists the shared directory in which the test workers create and remove files (`Enter` and `Leave`).
    List,
    /// Increments a counter in a file that all test workers share, while holding this kind of lock on the
    /// file.
    Count(LockKind),
}

/// The kind of file lock that a test worker holds while it increments a shared counter.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum LockKind {
    /// A whole-file lock with flock(2).
    Whole,
    /// A byte-range lock with fcntl(2).
    Bytes,
}

/// The result of one file operation of a test worker, as recorded for the linearizability check.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Outcome {
    /// The test worker's file operation succeeded, and is of a kind that returns no value.
    Done,
    /// The test operation failed with EEXIST or ENOENT, which is an expected result when workers race for a
    /// name.
    Refused,
    /// The test worker's file operation succeeded and read this value, for example from a file's contents or
    /// a symbolic link's target.
    Value(u64),
    /// The values that a test worker found by reading the shared append-only file or by listing the shared
    /// directory.
    Values(Vec<u64>),
}

/// The size of one value in the file that all test workers append to.
pub const LOG_RECORD_BYTES: usize = 8;
