//! Preserves what a mount can reclaim after reconnecting: its applications' POSIX locks and its open unlinked
//! files.

use crate::{Brick, Client, ClientId};

/// Set in the id of a placeholder client. No connection has this bit.
const KEEPER: u64 = 1 << 63;

impl Brick {
    /// Records which mount the client belongs to. A lock owner is the same across all connections of one
    /// mount.
    pub fn identify(&self, client: &Client, mount: u64) {
        self.locks.identify(client.id, mount);
    }

    /// Moves a disconnected client's reclaimable locks and files to a placeholder client, which holds them
    /// until [`Brick::release_client`]. Returns `None` if there is nothing to reclaim.
    pub fn keep_for_reclaim(&self, client: &Client) -> Option<Client> {
        let keeper = Client::new(ClientId(client.id.0 | KEEPER));
        let locks = self.locks.hand_over(client.id, keeper.id)?;
        let files = client
            .files
            .hand_over(&keeper.files, |file| !file.is_directory && self.tree.object(&file.gfid).is_err());
        (locks + files > 0).then_some(keeper)
    }
}
