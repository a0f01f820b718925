//! Keeps the inodes of a disperse set that have lost all their names, in a hidden directory of each brick's root.
//!
//! One brick's entry there is enough: self-heal treats it as the inode's last name, and gives it to the other bricks.

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{MkDir, Request};
use gluster_format::{Gfid, ROOT};

use super::DisperseSet;
use crate::{Errno, Result};

/// Mounts hide names with this one's prefix.
pub const NAME: &str = ".glusterfs-anonymous-inode-lost+found";

/// Equal on all subvolumes, since upstream's client sees an ordinary directory.
pub const GFID: Gfid = *b"lockstep.lost+fo";

impl DisperseSet {
    /// Creates the directory on all bricks, and marks it for healing. Only root may enter it.
    pub(super) async fn prepare_lost_and_found(&self) -> Result<()> {
        for brick in self.all().iter() {
            let mut xdata = Dict::from_iter([(&b"gfid-req"[..], Value::Gfid(GFID))]);
            self.add_initial_state(&mut xdata, false, [0; 2]);
            let request = MkDir { parent: ROOT, mode: 0o700, umask: 0, name: NAME.as_bytes().into(), xdata };
            match self.brick(brick).call(Request::MkDir(request)).await {
                Ok(_) | Err(Errno::EXIST) => {}
                Err(errno) => return Err(errno),
            }
        }
        self.request_heal(GFID, self.all(), true).await
    }
}
