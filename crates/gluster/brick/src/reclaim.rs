//! Preserves what a mount can reclaim after reconnecting: its applications' POSIX locks and its open unlinked
//! files.

use crate::{Brick, Client, ClientId};

/// This bit is set in the id of a placeholder client, which holds a disconnected mount's locks and files
/// until they are reclaimed. No connection's id has it.
const PLACEHOLDER_BIT: u64 = 1 << 63;

impl Brick {
    /// Records which mount the client belongs to. A lock owner is the same across all connections of one
    /// mount.
    pub fn identify(&self, client: &Client, mount: u64) {
        self.locks.identify(client.id, mount);
    }

    /// Moves a disconnected client's reclaimable locks and files to a placeholder client, which holds them
    /// until [`Brick::release_client`]. Returns `None` if there is nothing to reclaim.
    pub fn keep_for_reclaim(&self, client: &Client) -> Option<Client> {
        let placeholder = Client::new(ClientId(client.id.0 | PLACEHOLDER_BIT));
        let locks = self.locks.transfer_posix_locks(client.id, placeholder.id)?;
        let files = client.fd_table.transfer(&placeholder.fd_table, |file| {
            !file.is_directory && self.tree.object(&file.gfid).is_err()
        });
        (locks + files > 0).then_some(placeholder)
    }
}
