//! [`PageDrops`]: the files whose cached pages are being dropped. Until that has ended, no request may take them for current.

use futures_channel::oneshot::Receiver;
use futures_util::FutureExt;
use futures_util::future::Shared;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

/// The latest drop of each FUSE node ID.
#[derive(Default)]
pub(super) struct PageDrops(Mutex<FxHashMap<u64, Shared<Receiver<()>>>>);

impl PageDrops {
    /// Records a drop of all pages, which covers any earlier one. Follow it by [`Self::finish`].
    pub fn begin(&self, node: u64, completion: Receiver<()>) {
        self.0.lock().insert(node, completion.shared());
    }

    pub fn is_running(&self, node: u64) -> bool {
        self.0.lock().contains_key(&node)
    }

    /// Waits for the drop that is running, if any.
    pub async fn finish(&self, node: u64) {
        let Some(running) = self.0.lock().get(&node).cloned() else { return };
        let _ = running.clone().await;
        let drops = &mut self.0.lock();
        if drops.get(&node).is_some_and(|latest| latest.ptr_eq(&running)) {
            drops.remove(&node);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_channel::oneshot::channel;

    use super::*;

    #[test]
    fn every_reader_waits_and_an_earlier_drop_does_not_end_a_later_one() {
        let drops = PageDrops::default();
        let (first, first_done) = channel();
        let (second, second_done) = channel();
        drops.begin(1, first_done);
        let mut readers = [Box::pin(drops.finish(1)), Box::pin(drops.finish(1))];
        assert!(readers.iter_mut().all(|reader| reader.now_or_never().is_none()));
        drops.begin(1, second_done);
        first.send(()).unwrap();
        assert!(readers.iter_mut().all(|reader| reader.now_or_never().is_some()));
        assert!(drops.is_running(1));
        second.send(()).unwrap();
        assert!(drops.finish(1).now_or_never().is_some() && !drops.is_running(1));
    }
}
