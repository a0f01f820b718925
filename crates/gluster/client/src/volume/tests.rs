use std::time::Duration;

use futures_channel::oneshot;
use futures_util::FutureExt;
use gluster_format::Gfid;
use gluster_format::fop::Request;
use gluster_sets::payload::Payload;
use gluster_sets::reply::RawReply;
use gluster_sets::transport::Task;
use parking_lot::Mutex;

use super::*;

/// A transport whose bricks accept every request. It records the order in which they were called.
#[derive(Default)]
struct RecordingTransport(Mutex<Vec<usize>>);

impl Transport for RecordingTransport {
    fn call(
        &self,
        brick: usize,
        _: &Caller<'_>,
        _: &Request<'_>,
        _: Payload<'_>,
    ) -> oneshot::Receiver<RawReply> {
        self.0.lock().push(brick);
        let (sender, receiver) = oneshot::channel();
        sender.send(RawReply { record: vec![0; 20], results: 0 }).unwrap();
        receiver
    }
    fn connection(&self, _: usize) -> Option<u32> {
        Some(1)
    }
    fn epoch(&self) -> u64 {
        1
    }
    fn now(&self) -> (u64, u32) {
        (0, 0)
    }
    fn sleep(&self, _: Duration) -> oneshot::Receiver<()> {
        oneshot::channel().1
    }
    fn spawn(&self, _: Task) {}
    fn new_gfid(&self) -> Gfid {
        ROOT
    }
    fn new_lock_owner(&self) -> u64 {
        1
    }
}

#[test]
fn a_layout_is_locked_in_the_order_of_the_subvolumes_names() {
    let volfile = "volume v-client-9 type protocol/client end-volume
        volume v-client-10 type protocol/client end-volume
        volume v-dht type cluster/distribute subvolumes v-client-9 v-client-10 end-volume";
    let port = Arc::new(RecordingTransport::default());
    let volume = Volume::new(&Graph::read(volfile).unwrap(), &[9, 10], Arc::clone(&port) as _);
    volume
        .namespace()
        .unlock_layout(volume.namespace().lock_layout(&[], ROOT).now_or_never().unwrap().unwrap());
    assert_eq!(*port.0.lock(), [10, 9, 10, 9]);
}
