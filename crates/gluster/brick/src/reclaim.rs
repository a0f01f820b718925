//! What a mount can reclaim on a new connection: the locks of its programs, and open files that have no name any more.

use crate::{Brick, Client, ClientId};

/// Set in the id of a keeper; no connection has such a number.
const KEEPER: u64 = 1 << 63;

impl Brick {
    /// The client belongs to this mount. A lock owner is the same on all connections of one mount.
    pub fn identify(&self, client: &Client, mount: u64) {
        self.locks.identify(client.id, mount);
    }

    /// Hands what a disconnected client's mount can reclaim to a keeper, which holds it until [`Brick::forget`]. None if there is nothing.
    pub fn keep_for_reclaim(&self, client: &Client) -> Option<Client> {
        let keeper = Client::new(ClientId(client.id.0 | KEEPER));
        let locks = self.locks.hand_over(client.id, keeper.id)?;
        let files = client
            .files
            .hand_over(&keeper.files, |file| !file.is_directory && self.tree.object(&file.gfid).is_err());
        (locks + files > 0).then_some(keeper)
    }
}
