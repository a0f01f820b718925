//! Walks one brick after quota has been enabled or disabled.

use std::time::Duration;

use futures_util::future::join_all;
use gluster_client::Volume;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Request, SetXattr};
use gluster_format::quota::CLEANUP;
use gluster_format::{Gfid, ROOT};
use gluster_sets::errno::optional;
use gluster_sets::healer_client::HealerClient;
use gluster_sets::inode::{DIRECTORY, kind};
use gluster_sets::{Errno, Result};

const PARALLELISM: usize = 8;

/// How often, and at which interval, a brick is asked whether it has loaded its new volfile.
const RELOAD_POLLS: u32 = 100;
const RELOAD_POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum QuotaCrawl {
    /// Look up every name, which makes the brick count its inode.
    Count,
    /// Make the brick remove the quota xattrs that are no longer in use.
    Clean,
}

impl QuotaCrawl {
    async fn visit(self, brick: &HealerClient, gfid: Gfid) -> Result<()> {
        if self == Self::Clean {
            let values = Dict::from_iter([(CLEANUP.as_bytes(), Value::Binary(b"1"[..].into()))]);
            brick.call(Request::SetXattr(SetXattr { gfid, values, ..SetXattr::default() })).await?;
        }
        Ok(())
    }

    /// Crawls the brick with this transport number. Returns how many inodes it has visited.
    /// Fails with EAGAIN if the brick does not count yet, or the brick's error. The crawl can be repeated.
    pub async fn run(self, volume: &Volume, number: usize) -> Result<u64> {
        let is_counting = async || Ok::<bool, Errno>(volume.brick_quota(number, ROOT).await?.usage.is_some());
        for _ in 0..RELOAD_POLLS {
            if is_counting().await? == (self == Self::Count) {
                break;
            }
            let _ = volume.transport().sleep(RELOAD_POLL).await;
        }
        // A cleanup goes ahead either way: if quota is on again, the brick spares the current xattrs.
        if self == Self::Count && !is_counting().await? {
            return Err(Errno::AGAIN);
        }
        let healed = if self == Self::Count { volume.heal_root_limits().await } else { Ok(()) };
        let brick = HealerClient::new(volume.transport(), number);
        let mut directories = vec![ROOT];
        let mut visited = 1;
        while let Some(parent) = directories.pop() {
            let Some(mut reader) = optional(brick.open_directory(parent).await)? else { continue };
            while let Some(names) = optional(reader.next_names().await)?.flatten() {
                let visit = async |name: &Vec<u8>| {
                    let found = brick.lookup(parent, name).await?;
                    self.visit(&brick, found.gfid).await.map(|()| found)
                };
                for names in names.chunks(PARALLELISM) {
                    for found in join_all(names.iter().map(&visit)).await {
                        match found {
                            Ok(found) => {
                                directories.extend((kind(found.mode) == DIRECTORY).then_some(found.gfid));
                                visited += 1;
                            }
                            // The name is gone, has no gfid yet, or is one of the brick's own directories.
                            Err(Errno::NOENT | Errno::STALE | Errno::NODATA | Errno::PERM) => {}
                            Err(errno) => return Err(errno),
                        }
                    }
                }
            }
        }
        // The root is cleaned last, because `volume create` learns from it which xattrs a former brick may have.
        self.visit(&brick, ROOT).await?;
        healed.map(|()| visited)
    }
}
