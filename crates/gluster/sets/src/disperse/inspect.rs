//! Reads the bricks' state of an inode.

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{Attributes, Reply, Request};
use gluster_format::rpc::Caller;

use super::DisperseSet;
use super::answers::Answers;
use super::fragment::{self, Fragment};
use super::health::Health;
use super::target::Target;
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::{Errno, RawReply, Result};

impl DisperseSet {
    /// Sends a request about an inode to all bricks, without a lock.
    pub(super) async fn ask_all(&self, caller: &Caller<'_>, gfid: Gfid, request: &Request<'_>) -> Answers {
        let target = self.target(gfid);
        let request = |brick: usize| target.address(self.numbers[brick], request.clone());
        self.send(&self.snapshot(), self.all(), caller, request).await
    }

    /// Converts the answers to a LOOKUP or STAT that has asked for the bricks' state.
    pub(super) fn fragments(&self, answers: &Answers) -> Vec<Result<Fragment>> {
        let mut fragments = vec![Err(Errno::NOTCONN); self.numbers.len()];
        for (brick, answer) in answers.iter() {
            let reply = answer.and_then(RawReply::decode::<Reply<'_, Attributes>>);
            fragments[brick] = reply.map(|(reply, _)| self.fragment_in(reply));
        }
        fragments
    }

    pub(super) fn fragment_in(&self, reply: Reply<'_, Attributes>) -> Fragment {
        Fragment::read(reply.body.attributes, &reply.xdata, self.code(), self.numbers.len())
    }

    pub(super) async fn inspect(
        &self,
        connected: &ConnectionSnapshot,
        bricks: BrickSet,
        target: &Target,
    ) -> Vec<Result<Fragment>> {
        let mut xdata: Dict<'_> = Dict::default();
        fragment::request_state(&mut xdata, &self.name);
        let request = |brick: usize| target.stat(self.numbers[brick], xdata.clone());
        self.fragments(&self.send(connected, bricks, &Caller::default(), request).await)
    }

    /// The state of an inode on all bricks, without a lock. An unlinked file counts as absent.
    pub(super) async fn health(&self, gfid: Gfid) -> Health {
        let fragments = self.inspect(&self.snapshot(), self.all(), &Target::new(gfid, None)).await;
        Health::new(fragments, self.data_bricks())
    }

    /// Whether every brick is connected and has a good fragment of a file. Fails with ESTALE if none has the file.
    pub async fn is_healed(&self, gfid: Gfid) -> Result<bool> {
        let file = self.health(gfid).await;
        if file.absent() == self.all() { Err(Errno::STALE) } else { Ok(file.good() == self.all()) }
    }

    /// Whether every brick is connected and has a name for an inode.
    pub async fn is_named_everywhere(&self, gfid: Gfid) -> bool {
        self.health(gfid).await.named() == self.all()
    }
}
