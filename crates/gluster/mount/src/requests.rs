//! Reads FUSE requests from the kernel, and spawns a reactor task for each.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use fuse::Server;
use gluster_client::BackgroundTasks;

use crate::handler::Handler;
use crate::identity;
use crate::reactor::{Reactor, Source, Start};
use crate::sync::locked;

/// The most FUSE requests to read from the kernel before running any, so that the resulting calls go to the
/// bricks together.
const BATCH_MAX: usize = 32;

struct Requests {
    device: OwnedFd,
    server: Mutex<Server>,
    handler: Arc<Handler>,
    /// Started with the first request, because only a source can give the reactor a task that is not `Send`.
    background: Mutex<Option<BackgroundTasks>>,
    reactor: Arc<Reactor>,
    ended: Sender<io::Result<()>>,
}

/// Serves a mount on the reactor, and blocks until it is unmounted.
pub fn serve(
    server: Server,
    handler: Arc<Handler>,
    background: BackgroundTasks,
    reactor: &Arc<Reactor>,
) -> io::Result<()> {
    server.stop_blocking()?;
    let device = server.descriptors().next().expect("a session has a descriptor").try_clone_to_owned()?;
    let (ended, end) = channel();
    let device = fuse::raise_descriptor(device);
    reactor.watch(Arc::new(Requests {
        device,
        server: server.into(),
        handler,
        background: Some(background).into(),
        reactor: Arc::clone(reactor),
        ended,
    }))?;
    end.recv().map_err(io::Error::other)?
}

impl AsFd for Requests {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.device.as_fd()
    }
}

impl Source for Requests {
    fn ready(self: Arc<Self>, start: Start<'_>) {
        if let Some(background) = locked(&self.background).take() {
            start(Box::pin(background.run()));
        }
        let mut server = locked(&self.server);
        for _ in 0..BATCH_MAX {
            match server.try_next() {
                Ok(Poll::Ready(Some(call))) => {
                    let unique = call.request().unique;
                    start(Box::pin(identity::serving(
                        unique,
                        Box::pin(Arc::clone(&self.handler).serve(call)),
                    )));
                }
                Ok(Poll::Pending) => return,
                end => {
                    self.reactor.unwatch(&*self);
                    return drop(self.ended.send(end.map(drop)));
                }
            }
        }
    }
}
