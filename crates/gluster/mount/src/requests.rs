//! Reads FUSE requests from the kernel, and spawns a reactor task for each.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::task::Poll;

use fuse::{Call, Operation, Server};
use gluster_client::BackgroundTasks;
use gluster_connections::identity;
use gluster_connections::reactor::{Reactor, Source, Start};
use parking_lot::Mutex;

use crate::handler::Handler;

/// The most FUSE requests to read from the kernel before running any, so that the resulting calls go to the
/// bricks together.
const BATCH_MAX: usize = 32;

/// A batch also ends at this much data, which is then still in the processor's cache when it is sent.
const BATCH_BYTES_MAX: usize = 2 << 20;

/// The reader of /dev/fuse.
struct Requests {
    descriptor: OwnedFd,
    server: Mutex<Server>,
    /// The requests that have been read have their own lock, so that the reactor never waits for a copier's read.
    received: Mutex<Received>,
    handler: Arc<Handler>,
    /// Started with the first request, because only a source can give the reactor a task that is not `Send`.
    background: Mutex<Option<BackgroundTasks>>,
    reactor: Arc<Reactor>,
    ended: Sender<io::Result<()>>,
}

#[derive(Default)]
struct Received {
    calls: Vec<Call>,
    /// Requests of a predecessor remain, for which the descriptor is not readable.
    has_backlog: bool,
    end: Option<io::Result<()>>,
}

/// Serves a mount on the reactor, and blocks until it is unmounted.
pub fn serve(
    server: Server,
    handler: Arc<Handler>,
    background: BackgroundTasks,
    reactor: &Arc<Reactor>,
) -> io::Result<()> {
    let (ended, end) = channel();
    server.stop_blocking()?;
    let source: Arc<dyn Source> = Arc::new(Requests {
        descriptor: fuse::raise_descriptor(server.session().as_fd().try_clone_to_owned()?),
        server: server.into(),
        received: Mutex::default(),
        handler,
        background: Some(background).into(),
        reactor: Arc::clone(reactor),
        ended,
    });
    reactor.watch(Arc::clone(&source))?;
    reactor.poll_soon(source);
    end.recv().map_err(io::Error::other)?
}

impl AsFd for Requests {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }
}

impl Source for Requests {
    fn receive(&self) {
        let mut server = self.server.lock();
        let mut bytes = 0;
        for _ in 0..BATCH_MAX {
            match server.try_next() {
                Ok(Poll::Ready(Some(call))) => {
                    if let Operation::Write(_, data) = call.request().operation {
                        bytes += data.len();
                    }
                    self.received.lock().calls.push(call);
                }
                Ok(Poll::Pending) => return,
                end => return self.received.lock().end = Some(end.map(drop)),
            }
            if bytes >= BATCH_BYTES_MAX {
                break;
            }
        }
        let has_backlog = server.session().has_backlog();
        self.received.lock().has_backlog = has_backlog;
    }

    fn ready(self: Arc<Self>, start: Start<'_>) {
        if let Some(background) = self.background.lock().take() {
            start(Box::pin(background.run()));
        }
        let Received { calls, has_backlog, end } = std::mem::take(&mut *self.received.lock());
        for mut call in calls {
            call.share_data();
            let unique = call.request().unique;
            start(Box::pin(identity::serving(
                unique.number(),
                Box::pin(Arc::clone(&self.handler).serve(call)),
            )));
        }
        if let Some(outcome) = end {
            self.reactor.unwatch(&*self);
            drop(self.ended.send(outcome));
        } else if has_backlog {
            self.reactor.poll_soon(Arc::clone(&self) as _);
        }
    }
}
