//! Asks several servers at once, so that one that does not answer delays a command only once.

use std::sync::Arc;

/// Calls `work` for each item on a thread of its own, and returns the results in the order of the items.
pub fn map<T: Send + 'static, R: Send + 'static>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> R + Send + Sync + 'static,
) -> Vec<R> {
    let work = Arc::new(work);
    let start = |item: T| {
        let work = Arc::clone(&work);
        threads::spawn_joinable("request", move || work(item))
    };
    let threads: Vec<_> = items.into_iter().map(start).collect();
    threads.into_iter().map(threads::JoinHandle::join).collect()
}
