//! Background tasks that call [`crate::Volume`]. Its futures are not `Send`, so [`crate::Transport::spawn`]
//! cannot take them.

use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, StreamExt};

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
}

impl BackgroundTasks {
    /// Runs the tasks concurrently, until all have ended and no [`Spawner`] is left.
    pub async fn run(self) {
        self.0.for_each_concurrent(None, |start| start()).await;
    }
}
