//! What a connection is doing, which decides when it times out and whether it may be displaced.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::Timeout;

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Phase {
    /// The client has not authenticated, and nothing is being done for it.
    Anonymous,
    /// A thread works on the reply.
    Deferred,
    KeptAlive,
}

pub struct Activity {
    timeout: Timeout,
    /// The phase, and the start of the timeout.
    state: Mutex<(Phase, Instant)>,
}

impl Activity {
    pub fn new(timeout: Timeout) -> Self {
        Self { timeout, state: Mutex::new((Phase::Anonymous, Instant::now())) }
    }

    fn state(&self) -> MutexGuard<'_, (Phase, Instant)> {
        self.state.lock()
    }

    pub fn phase(&self) -> Phase {
        self.state().0
    }

    /// Changes the phase, and starts the timeout again.
    pub fn enter(&self, phase: Phase) {
        *self.state() = (phase, Instant::now());
    }

    pub async fn expiry(&self) {
        let (Timeout::Total(timeout) | Timeout::Idle(timeout)) = self.timeout;
        loop {
            let left = match *self.state() {
                (Phase::Deferred, _) => timeout,
                (_, since) => timeout.saturating_sub(since.elapsed()),
            };
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left).await;
        }
    }

    pub fn watch(self: &Arc<Self>, stream: TcpStream) -> WatchedStream {
        WatchedStream { stream, activity: Arc::clone(self) }
    }
}

/// A socket on which received data renews a [`Timeout::Idle`].
pub struct WatchedStream {
    stream: TcpStream,
    activity: Arc<Activity>,
}

impl AsyncRead for WatchedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let outcome = Pin::new(&mut self.stream).poll_read(context, buffer);
        if buffer.filled().len() > before && matches!(self.activity.timeout, Timeout::Idle(_)) {
            self.activity.state().1 = Instant::now();
        }
        outcome
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    /// Without vectored writes, hyper would copy each body.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
