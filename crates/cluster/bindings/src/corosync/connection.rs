//! What all of Corosync's client libraries have in common: a handle, its socket, and callbacks.

use std::ffi::{CString, c_int, c_void};
use std::marker::PhantomData;
use std::os::fd::BorrowedFd;

use super::{CorosyncError, accepted, checked};
use crate::shared_library::find;

/// `CS_DISPATCH_ALL`: makes a library run all pending callbacks without blocking.
const DISPATCH_ALL: c_int = 2;

/// An initialised handle of one library. Dropping it disconnects.
pub(super) struct Connection {
    handle: u64,
    socket: c_int,
    dispatch: unsafe extern "C" fn(u64, c_int) -> c_int,
    finalize: unsafe extern "C" fn(u64) -> c_int,
    /// Callbacks leave their events in thread-local storage, so a connection is not `Send`.
    _one_thread: PhantomData<*const ()>,
}

impl Connection {
    /// Connects by calling `initialize`, which returns the library's result code.
    ///
    /// # Safety
    /// `library` must be the Corosync library whose functions begin with `prefix`, and a successful `initialize`
    /// must store a new handle of it.
    pub(super) unsafe fn open(
        library: *mut c_void,
        prefix: &str,
        initialize: impl FnOnce(&mut u64) -> c_int,
    ) -> Result<Self, CorosyncError> {
        let name =
            |function: &str| CString::new(format!("{prefix}_{function}")).expect("names contain no NUL");
        // SAFETY: these three functions have the same types in all of Corosync's libraries. The handle is valid
        // once it is initialised, and the out-pointer refers to a live integer.
        unsafe {
            let fd_get: unsafe extern "C" fn(u64, *mut c_int) -> c_int = find(library, &name("fd_get"))?;
            let dispatch = find(library, &name("dispatch"))?;
            let finalize = find(library, &name("finalize"))?;
            let mut handle: u64 = 0;
            checked("connecting", initialize(&mut handle))?;
            let mut connection = Self { handle, socket: -1, dispatch, finalize, _one_thread: PhantomData };
            checked("socket", fd_get(handle, &mut connection.socket))?;
            Ok(connection)
        }
    }

    /// The handle, which is valid for as long as the connection exists.
    pub(super) fn handle(&self) -> u64 {
        self.handle
    }

    pub(super) fn socket(&self) -> BorrowedFd<'_> {
        // SAFETY: the library keeps the descriptor open until the handle is finalised.
        unsafe { BorrowedFd::borrow_raw(self.socket) }
    }

    /// Runs the pending callbacks, and returns what `take` collects from them. It is also called if the
    /// connection is lost, so that no event is left for another connection of this thread.
    pub(super) fn dispatch<T>(&self, take: impl FnOnce() -> T) -> Result<T, CorosyncError> {
        // SAFETY: the handle is valid, and the callbacks run on this thread.
        let code = unsafe { (self.dispatch)(self.handle, DISPATCH_ALL) };
        let events = take();
        accepted("events", code).map(|_| events)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // SAFETY: the handle is valid, and not used again.
        unsafe { (self.finalize)(self.handle) };
    }
}
