//! Makes a TCP connection resume soon after an outage.
//!
//! Retransmissions back off to 0.2, 0.6, ... 25 and 51 s after the first loss, so that an outage of 26 s would outlast
//! a timeout of 42 s.

use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

/// `TCP_RTO_MAX_MS`, since Linux 6.15.
const RTO_MAX_OPTION: libc::c_int = 44;

const RTO_MAX_MS: libc::c_int = 2000;

/// Limits the interval between retransmissions, and returns whether the kernel can. If so, the connection fails when the
/// peer has acknowledged nothing for `timeout`, because the kernel's limit on their number would end it too early.
///
/// # Errors
/// If the socket is not a TCP socket.
pub fn limit_backoff(socket: &impl AsFd, timeout: Duration) -> io::Result<bool> {
    let fd = socket.as_fd().as_raw_fd();
    let value = RTO_MAX_MS;
    let bytes = size_of_val(&value) as libc::socklen_t;
    // SAFETY: the descriptor is borrowed, and the kernel reads `bytes` of `value`.
    if unsafe { libc::setsockopt(fd, libc::IPPROTO_TCP, RTO_MAX_OPTION, (&raw const value).cast(), bytes) }
        != 0
    {
        return Ok(false);
    }
    socket2::SockRef::from(socket).set_tcp_user_timeout(Some(timeout)).map(|()| true)
}
