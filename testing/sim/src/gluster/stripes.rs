//! Finds the stripes of dispersed files whose fragments on the disks do not confirm each other.

use gluster_erasure::{CHUNK_BYTES, Code, Instructions};
use gluster_format::Gfid;
use gluster_format::brick::GFID;
use gluster_format::fop::Request;

use super::blocks::BLOCKS;
use super::disk::Image;
use super::fragments::JOURNAL;
use super::history::{Id, Key, id};
use super::shards::internal_files;
use super::world::World;

/// One brick's copy of a file.
struct Fragment {
    /// The brick's index in its set.
    row: usize,
    version: u64,
    data: Vec<u8>,
}

impl Fragment {
    fn chunk(&self, stripe: usize) -> Option<(usize, &[u8])> {
        Some((self.row, self.data.get(stripe * CHUNK_BYTES..(stripe + 1) * CHUNK_BYTES)?))
    }
}

/// Whether more fragments of one data version than it takes to decode have matching chunks of `stripe`.
fn is_confirmed(code: &Code, fragments: &[Fragment], stripe: usize) -> bool {
    let mut subsets =
        (0..1u32 << fragments.len()).filter(|subset| subset.count_ones() as usize == code.data_bricks() + 1);
    subsets.any(|subset| {
        let chosen =
            || fragments.iter().enumerate().filter(|(at, _)| subset >> at & 1 == 1).map(|(_, it)| it);
        let chunks: Option<Vec<(usize, &[u8])>> = chosen().map(|it| it.chunk(stripe)).collect();
        let Some([(row, spare), needed @ ..]) = chunks.as_deref() else { return false };
        let mut data: Vec<u8> = Vec::new();
        code.decode(needed, &mut data);
        chosen().map(|it| it.version).min() == chosen().map(|it| it.version).max()
            && code.encode(&data, &[*row])[0] == *spare
    })
}

impl World {
    /// The fragments that `client` can reach in the set of `brick`. A shard and a marker can have the same [`Id`].
    fn fragments(&self, client: usize, brick: usize, gfid: &Gfid) -> Vec<Fragment> {
        let bricks = self.shape.bricks_of(brick / self.shape.replicas()).enumerate();
        let reachable = bricks.filter(|(_, brick)| {
            self.links[client].to[*brick]
                .is_some_and(|connection| self.connections[connection].peer.is_some())
        });
        let read = |row: usize, image: &Image| {
            let copies = image.nodes.iter().filter(|node| node.xattr(GFID) == Some(&gfid[..]));
            let node = copies.max_by_key(|node| node.names > 0)?;
            let version = u64::from_be_bytes(*node.xattr("trusted.ec.version")?.first_chunk()?);
            Some(Fragment { row, version, data: node.data.clone() })
        };
        reachable
            .filter_map(|(row, brick)| self.servers[brick].disk.inspect(|image| read(row, image)))
            .collect()
    }

    /// The registers of the blocks that lie in a stripe of `inode`, which may be a shard.
    fn blocks_in_stripe(&self, brick: usize, inode: Id, stripe: u32) -> impl Iterator<Item = Key> + use<> {
        let owner = |image: &Image| {
            internal_files(image).find(|it| it.own == inode).and_then(|it| Some((it.file, it.index?)))
        };
        let (file, index) = self.servers[brick].disk.inspect(owner).unwrap_or((inode, 0));
        let stripe_bytes = self.shape.stripe_bytes();
        let block_bytes = self.shape.block_bytes;
        let bytes = match self.shape.shard_bytes.filter(|_| index > 0) {
            Some(shard_bytes) => index * shard_bytes..(index + 1) * shard_bytes,
            None => stripe * stripe_bytes..(stripe + 1) * stripe_bytes,
        };
        let blocks = bytes.start / block_bytes..bytes.end.div_ceil(block_bytes).min(BLOCKS);
        blocks.map(move |at| Key::Block(file, at))
    }

    /// Records the unconfirmed stripes that a request shows to `client`. A client finds a stripe torn by reading
    /// it, or from the fragments' lengths, after which it stores a journal.
    pub fn note_unconfirmed_stripes(&mut self, client: usize, brick: usize, request: &Request<'_>) {
        let chunks = |bytes: u64| (bytes / CHUNK_BYTES as u64) as u32;
        let (gfid, read) = match request {
            Request::Read(it) => (it.gfid, Some(chunks(it.offset)..chunks(it.offset + u64::from(it.size)))),
            Request::SetXattr(it) if it.values.contains(JOURNAL) => (it.gfid, None),
            Request::FSetXattr(it) if it.values.contains(JOURNAL) => (it.gfid, None),
            _ => return,
        };
        let code =
            Code::new(self.shape.replicas(), self.shape.redundancy(), Instructions::BASELINE).expect("a set");
        let fragments = self.fragments(client, brick, &gfid);
        for stripe in read.clone().unwrap_or(0..BLOCKS) {
            let reaching = fragments.iter().filter_map(|it| it.chunk(stripe as usize)).count();
            let is_unconfirmed = match read {
                Some(_) => !is_confirmed(&code, &fragments, stripe as usize),
                None => 0 < reaching && reaching < fragments.len(),
            };
            if is_unconfirmed {
                for block in self.blocks_in_stripe(brick, id(&gfid), stripe) {
                    self.unconfirmed.insert(block);
                    // The stripe stays torn when a later write makes the file's size certain again.
                    if let Key::Block(file, at) = block
                        && self.may_have_lost_growth(file, at)
                    {
                        self.unconfirmed.insert(Key::Covers(file, at));
                    }
                }
            }
        }
    }
}
