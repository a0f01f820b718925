//! A replacement for the C library's `ptrace` that pads the extended registers of `PTRACE_SETREGSET` with zeros.
//!
//! The buffer's header marks the registers beyond the caller's buffer as unused, so the host ignores the padding.

use std::ffi::{c_int, c_long, c_uint, c_void};
use std::sync::{Mutex, PoisonError};

const SYS_PTRACE: c_long = 101;
const PTRACE_PEEKTEXT: c_uint = 1;
const PTRACE_PEEKUSER: c_uint = 3;
const PTRACE_SETREGSET: c_uint = 0x4205;
const NT_X86_XSTATE: usize = 0x202;

/// The padded registers. The host reads only as much as its processor has, which is 11 KiB with AMX. The guest
/// kernel's stacks are too small for this buffer.
static PADDED: Mutex<[u8; 64 * 1024]> = Mutex::new([0; _]);

#[repr(C)]
struct IoVector {
    base: *mut u8,
    length: usize,
}

unsafe extern "C" {
    fn syscall(number: c_long, ...) -> c_long;
}

/// # Safety
///
/// The arguments must be valid for `request`, as ptrace(2) describes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ptrace(request: c_uint, pid: c_int, address: usize, data: *mut c_void) -> c_long {
    // SAFETY: `data` is either the caller's own argument, or a local buffer of the type that `request` needs.
    let call = |data: *mut c_void| unsafe {
        syscall(SYS_PTRACE, c_long::from(request), c_long::from(pid), address, data)
    };
    match (request, address) {
        // The system call stores the word that the C function returns.
        (PTRACE_PEEKTEXT..=PTRACE_PEEKUSER, _) => {
            let mut word: c_long = 0;
            let status = call((&raw mut word).cast());
            if status < 0 { status } else { word }
        }
        (PTRACE_SETREGSET, NT_X86_XSTATE) => {
            // SAFETY: For this request, `data` points to a vector that describes readable memory.
            let registers = unsafe {
                let vector = &*data.cast::<IoVector>();
                std::slice::from_raw_parts(vector.base, vector.length)
            };
            let mut padded = PADDED.lock().unwrap_or_else(PoisonError::into_inner);
            padded[..registers.len()].copy_from_slice(registers);
            let mut vector = IoVector { base: padded.as_mut_ptr(), length: padded.len() };
            call((&raw mut vector).cast())
        }
        _ => call(data),
    }
}
