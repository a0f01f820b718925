//! Loads C libraries at run time, so that only the nodes that use one need it.

use std::ffi::{CStr, c_char, c_void};
use std::mem;

/// The dynamic loader's message.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct LoadError(String);

/// Loads a shared library, which is never unloaded.
pub fn open(name: &CStr) -> Result<*mut c_void, LoadError> {
    // SAFETY: `name` is a C string, and loading only runs the initialisers of a system library.
    let library = unsafe { libc::dlopen(name.as_ptr(), libc::RTLD_NOW) };
    if library.is_null() { Err(LoadError(loader_error())) } else { Ok(library) }
}

/// Looks up a function in a loaded library.
///
/// # Safety
/// `F` must be the pointer type of the function called `name`.
pub unsafe fn find<F: Copy>(library: *mut c_void, name: &CStr) -> Result<F, LoadError> {
    // SAFETY: the library is loaded.
    let function = unsafe { libc::dlsym(library, name.as_ptr()) };
    if function.is_null() {
        return Err(LoadError(loader_error()));
    }
    // SAFETY: the caller guarantees that `F` is this function's type.
    Ok(unsafe { mem::transmute_copy::<*mut c_void, F>(&function) })
}

fn loader_error() -> String {
    // SAFETY: `dlerror` returns null or a string that stays valid until the next loader call on this thread.
    let message: *const c_char = unsafe { libc::dlerror() };
    if message.is_null() {
        return "a library cannot be loaded".to_owned();
    }
    // SAFETY: the pointer is not null, and the string is NUL-terminated.
    unsafe { CStr::from_ptr(message) }.to_string_lossy().into_owned()
}
