//! What a caller states about a request before it runs the request's operations.

/// The process that has made a request.
pub trait Credentials {
    /// Whether the process has `CAP_SYS_RESOURCE`. This may be slow, and is asked only after a limit has refused an
    /// allocation.
    fn may_exceed_quota(&self) -> bool;
}

/// The default is the context of the daemon's own work.
#[derive(Clone, Copy, Default)]
pub struct RequestContext<'a> {
    /// The ID under which the redo log records the request's changes, so that the next daemon recognizes a resend. It
    /// must not be 0.
    pub id: Option<u64>,
    /// Without a caller, quota limits always apply.
    pub caller: Option<&'a dyn Credentials>,
    /// Keeps the glocks of the last operation until `FileRequest::finish`, so that no other node changes its result before
    /// the kernel has the reply. Meanwhile the thread must not use another request, which could wait for those glocks.
    pub protects_reply: bool,
}
