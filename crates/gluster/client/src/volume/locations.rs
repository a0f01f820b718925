//! The virtual xattrs that say where an inode is stored.

use futures_util::future::join_all;
use gluster_format::rpc::Caller;
use gluster_sets::healer_client::HealerClient;
use uuid::Uuid;

use super::Volume;
use crate::{Errno, Inode, Result};

/// The bricks' paths of an inode. The second name works for unprivileged users.
const PATHINFO: [&str; 2] = ["trusted.glusterfs.pathinfo", "glusterfs.pathinfo"];

/// The UUID of the first running server of each subvolume that has the inode.
const NODE_UUID: &str = "trusted.glusterfs.node-uuid";

/// The UUIDs of all those servers, with the nil UUID for a brick that is down.
const NODE_UUID_LIST: &str = "trusted.glusterfs.list-node-uuids";

/// The prefix of a directory's xattrs that name the subvolume to which the rest of the key hashes.
const HASHED_SUBVOLUME: &str = "dht.file.hashed-subvol.";

impl Volume {
    /// The value of the xattr `name` if it is one of these; `None` for any other xattr.
    pub(super) async fn location_xattr(&self, inode: &Inode, name: &[u8]) -> Result<Option<Vec<u8>>> {
        if let Some(child) = name.strip_prefix(HASHED_SUBVOLUME.as_bytes()) {
            if child.is_empty() || !inode.is_directory() {
                return Err(Errno::INVAL);
            }
            let hashed = self.layout(&Caller::default(), inode).await?.hashed_subvolume(child);
            return Ok(Some(self.subvolumes[hashed.ok_or(Errno::NODATA)?].name().into()));
        }
        let is_path = PATHINFO.iter().any(|key| key.as_bytes() == name);
        if !is_path && name != NODE_UUID.as_bytes() && name != NODE_UUID_LIST.as_bytes() {
            return Ok(None);
        }
        let holders: Vec<usize> = if inode.is_directory() {
            (0..self.subvolumes.len()).collect()
        } else {
            // A rebalance may have moved the file since its lookup.
            vec![self.resolve(inode.gfid).await?.subvolume()]
        };
        let mut parts: Vec<String> = Vec::new();
        for at in holders {
            let values = self.ask_bricks(at, inode, if is_path { PATHINFO[0] } else { NODE_UUID }).await;
            let Some(first) = values.iter().flatten().next() else { continue };
            parts.push(if is_path {
                self.subvolumes[at]
                    .pathinfo(values.iter().flatten().map(String::as_str).collect::<Vec<_>>().join(" "))
            } else if name == NODE_UUID.as_bytes() {
                first.clone()
            } else {
                let or_nil =
                    |value: &Option<String>| value.clone().unwrap_or_else(|| Uuid::nil().to_string());
                values.iter().map(or_nil).collect::<Vec<String>>().join(" ")
            });
        }
        if parts.is_empty() {
            return Err(Errno::NOTCONN);
        }
        let text = parts.join(" ");
        Ok(Some(if is_path { self.with_distribution(inode, text) } else { text }.into_bytes()))
    }

    async fn ask_bricks(&self, at: usize, inode: &Inode, key: &str) -> Vec<Option<String>> {
        let ask = async |number: usize| {
            let value = HealerClient::new(&self.transport, number).text_xattr(inode.gfid, key).await?;
            Some(String::from_utf8_lossy(&value).into_owned())
        };
        join_all(self.subvolumes[at].brick_numbers().into_iter().map(&ask)).await
    }

    /// Wraps the subvolumes' paths as `cluster/distribute` does, and adds a directory's hash ranges.
    fn with_distribution(&self, inode: &Inode, paths: String) -> String {
        if !self.is_distributed() {
            return paths;
        }
        let name = &self.options.name;
        let paths = format!("(<DISTRIBUTE:{name}> {paths})");
        if !inode.is_directory() {
            return paths;
        }
        let Some(layout) = inode.layout() else { return paths };
        let mut ranges: Vec<(u32, u32, &str)> = (layout.ranges.iter().zip(&self.subvolumes))
            .map(|(range, set)| (range.unwrap_or_default(), set))
            .map(|(range, set)| (range.start, range.stop, set.name()))
            .collect();
        ranges.sort_unstable();
        let ranges: Vec<String> =
            ranges.iter().map(|(start, stop, set)| format!("({set} {start} {stop})")).collect();
        format!("({paths} ({name}-layout {}))", ranges.join(" "))
    }
}
