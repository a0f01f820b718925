//! The events that workers log, which make up a history.

use serde::{Deserialize, Serialize};

/// One line of a worker's log.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Event {
    /// The numbers of the worker and of its thread.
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
    /// The thread is about to start this operation.
    Call(FileOperation),
    /// The thread's current operation returned this outcome.
    Return(Outcome),
    /// The operation failed unexpectedly, with this message, and the thread has stopped.
    Broken(String),
}

/// An operation on a shared object. A `u32` selects a file or name; each `u64` value is unique in the
/// history.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub enum FileOperation {
    /// Overwrites a one-page file with a value, in one write.
    Write(u32, u64),
    /// Reads the value of a one-page file.
    Read(u32),
    /// Stores a value through a shared mapping of a file.
    Store(u32, u64),
    /// Loads the value through a shared mapping of a file.
    Load(u32),
    /// Sets a file's owner and group to the two halves of a value.
    Chown(u32, u64),
    /// Reads a file's owner and group as one value.
    Stat(u32),
    /// Appends a value to the log file.
    Append(u64),
    /// Reads all values in the log file.
    ReadLog,
    /// Creates a symbolic link whose target is the value, unless the name exists.
    Make(u32, u64),
    /// Sets a name's value by renaming a new symbolic link over it.
    Replace(u32, u64),
    /// Removes a name, if it exists.
    Remove(u32),
    /// Renames the first name to the second, unless that exists.
    Rename(u32, u32),
    /// Reads the value of a name with readlink(2).
    Look(u32),
    /// Creates a file named after the value in the listed directory.
    Enter(u64),
    /// Removes the file named after the value from the listed directory.
    Leave(u64),
    /// Lists the directory in which `Enter` creates files.
    List,
    /// Increments a counter in a file while holding a lock on it.
    Count(LockKind),
}

/// The kind of lock that protects a counter.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum LockKind {
    /// A whole-file lock with flock(2).
    Whole,
    /// A byte-range lock with fcntl(2).
    Bytes,
}

/// The result of an operation.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Outcome {
    /// The operation succeeded and returns no value.
    Done,
    /// The operation failed with EEXIST or ENOENT.
    Refused,
    /// The value that was read.
    Value(u64),
    /// The values of a log read or a directory listing.
    Values(Vec<u64>),
}

/// The size of one value in the log file.
pub const LOG_RECORD_BYTES: usize = 8;
