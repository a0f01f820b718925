//! Background tasks that call [`crate::Volume`]. Its futures are not `Send`, so [`crate::Transport::spawn`]
//! cannot take them.

use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, StreamExt};
use gluster_format::Gfid;

use crate::scope;

type Start = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// Queues tasks for a [`BackgroundTasks`], from any thread.
#[derive(Clone)]
pub struct Spawner(UnboundedSender<Start>);

pub struct BackgroundTasks(UnboundedReceiver<Start>);

impl Spawner {
    pub fn new() -> (Self, BackgroundTasks) {
        let (sender, receiver): (UnboundedSender<Start>, UnboundedReceiver<Start>) = unbounded();
        (Self(sender), BackgroundTasks(receiver))
    }

    pub(crate) fn spawn<F: Future<Output = ()> + 'static>(&self, start: impl FnOnce() -> F + Send + 'static) {
        // This fails only when the process is ending.
        let _ = self.0.unbounded_send(Box::new(|| start().boxed_local()));
    }

    /// Like [`Self::spawn`], for a task that keeps to its [scope](crate::Scope), which begins with `inode`.
    pub(crate) fn spawn_for<F: Future<Output = ()> + 'static>(
        &self,
        inode: Gfid,
        start: impl FnOnce() -> F + Send + 'static,
    ) {
        scope::spawn_for(inode, start, |start| self.spawn(start));
    }
}

impl BackgroundTasks {
    /// Runs the tasks concurrently, until all have ended and no [`Spawner`] is left.
    pub async fn run(self) {
        self.0.for_each_concurrent(None, |start| start()).await;
    }
}
