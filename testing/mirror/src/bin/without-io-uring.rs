//! Runs a program as under a container's system call filter, or with `kernel.io_uring_disabled`.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Executes the arguments with a seccomp filter that fails io_uring_setup(2) with EPERM, also in their children.
fn main() -> io::Result<()> {
    let step = |code: u32, jf: u8, k: u32| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut steps = [
        // The number of the call is the first field of `struct seccomp_data`.
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, libc::SYS_io_uring_setup as u32),
        step(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_ERRNO | libc::EPERM as u32),
        step(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let filter = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    // SAFETY: the kernel copies the filter, which is valid during the call.
    if unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const filter) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let mut words = std::env::args_os().skip(1);
    let program =
        words.next().ok_or_else(|| io::Error::other("usage: without-io-uring PROGRAM [ARGUMENT]..."))?;
    Err(Command::new(program).args(words).exec())
}
