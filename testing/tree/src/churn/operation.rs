//! The operations that the random workload applies to a tree.

/// The file that a read, write or other data operation of the random test workload acts on.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Target {
    /// The file at this path, relative to the root of the directory tree under test.
    Path(String),
    /// The file with this index among those that the test workload keeps open. It may have been unlinked
    /// since it was opened.
    Held(u32),
}

/// The type of inode that `Operation::Make` creates.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum NewKind {
    File,
    Directory,
    /// A symbolic link with this target.
    Symlink(String),
    Fifo,
    /// The test operation creates a character device node.
    Device,
}

/// The behavior of a rename when the destination exists.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RenameMode {
    /// The rename replaces an existing destination, as plain rename(2) does.
    Replace,
    /// Fail with EEXIST (`RENAME_NOREPLACE`).
    NoReplace,
    /// Swap source and destination (`RENAME_EXCHANGE`).
    Exchange,
}

/// The system calls with which the random test workload performs a write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WriteMode {
    /// A pwrite(2) at the given offset.
    Plain,
    /// A write with `O_APPEND`, which ignores the offset.
    Append,
    /// The test workload writes with pwrite(2) followed by fsync(2).
    Synced,
}

/// One operation of the random test workload. The `mode` fields are permission bits, as for chmod(1).
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Operation {
    /// A test operation that creates an inode of the type `new` at `path`.
    Make {
        path: String,
        new: NewKind,
        mode: u32,
    },
    /// Creates the hard link `to` for the file `from`.
    Link {
        from: String,
        to: String,
    },
    Unlink {
        path: String,
    },
    RemoveDirectory {
        path: String,
    },
    Rename {
        from: String,
        to: String,
        how: RenameMode,
    },
    /// A test operation that opens a file and keeps it open until the end of the current batch of
    /// `TURN_STEPS` operations.
    Hold {
        path: String,
    },
    /// Writes `bytes` bytes of test data, generated from the seed `stamp`, to `file` at `offset`.
    Write {
        file: Target,
        offset: u64,
        bytes: u64,
        stamp: u64,
        way: WriteMode,
    },
    /// A test operation that reads a range of `file` and compares it with the expected content.
    Read {
        file: Target,
        offset: u64,
        bytes: u64,
    },
    Resize {
        file: Target,
        size: u64,
    },
    Allocate {
        file: Target,
        offset: u64,
        bytes: u64,
        keeps_size: bool,
    },
    /// Deallocates a range with `FALLOC_FL_PUNCH_HOLE`.
    Punch {
        file: Target,
        offset: u64,
        bytes: u64,
    },
    SetMode {
        path: String,
        mode: u32,
    },
    SetOwner {
        path: String,
        user: u32,
        group: u32,
    },
    /// Sets the modification time of `path` to `s` seconds and `ns` nanoseconds, and its access time to one
    /// second after the Unix epoch.
    SetTimes {
        path: String,
        s: i64,
        ns: i64,
    },
    /// Sets an extended attribute to `bytes` bytes of test data generated from the seed `stamp`.
    SetAttribute {
        path: String,
        name: String,
        stamp: u64,
        bytes: usize,
    },
    RemoveAttribute {
        path: String,
        name: String,
    },
    /// Sets a regular file's chattr(1) flags with `FS_IOC_SETFLAGS`.
    SetFlags {
        path: String,
        flags: u32,
    },
    /// Makes all earlier operations of the test workload durable with syncfs(2).
    Sync,
}
