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

/// The kind of an event. Each thread alternates between `Call` and `Return`.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum EventKind {
    /// The test worker's thread is about to start this operation.
    Call(FileOperation),
    /// The operation that the test worker's thread called last has returned with this outcome.
    Return(Outcome),
    /// The operation failed unexpectedly, with this message, and the thread has stopped.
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
    /// Creates a symbolic link with the numbered name, unless that name exists. The second field is the
    /// link's target.
    Make(u32, u64),
    /// Sets the value of the numbered name, by renaming a new symbolic link with that value as its target
    /// over the name.
    Replace(u32, u64),
    /// Removes the symbolic link with the numbered name, if it exists.
    Remove(u32),
    /// Renames the symbolic link with the first numbered name to the second name, unless the second name
    /// exists.
    Rename(u32, u32),
    /// Reads the value stored as the target of the symbolic link with the numbered name, with readlink(2).
    Look(u32),
    /// Creates a file whose name is this value in the directory that the test workers list.
    Enter(u64),
    /// Removes the file whose name is this value from the directory that the test workers list.
    Leave(u64),
    /// Lists the shared directory in which the test workers create and remove files (`Enter` and `Leave`).
    List,
    /// Increments a counter in a file while holding a lock on it.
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
    /// The operation succeeded and returns no value.
    Done,
    /// The test operation failed with EEXIST or ENOENT, which is an expected result when workers race for a
    /// name.
    Refused,
    /// The operation read this value from a test file or name.
    Value(u64),
    /// The values that a test worker found by reading the shared append-only file or by listing the shared
    /// directory.
    Values(Vec<u64>),
}

/// The size of one value in the file that all test workers append to.
pub const LOG_RECORD_BYTES: usize = 8;
