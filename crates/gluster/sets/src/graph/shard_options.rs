//! The options of a `features/shard` translator.

use std::num::NonZeroUsize;

use gluster_format::volfile;

use super::parse_size;
use crate::shard_names::BLOCK_SIZE_MAX;

#[derive(Clone, Debug)]
pub struct ShardOptions {
    /// The translator's name, which is the domain of its locks.
    pub domain: String,
    /// `shard-block-size`, for new files.
    pub block_size: u64,
    /// `shard-lru-limit`: how many resolved shards are cached.
    pub cached_max: NonZeroUsize,
    /// `shard-deletion-rate`: how many shards are deleted in parallel.
    pub deletion_rate: NonZeroUsize,
}

impl ShardOptions {
    /// Reads the translator's options. Fails with the name of an invalid one.
    pub fn new(translator: &volfile::Volume) -> Result<Self, &'static str> {
        const BLOCK_SIZE: &str = "shard-block-size";
        let count =
            |key: &'static str, default: &str| translator.get(key).unwrap_or(default).parse().or(Err(key));
        let block_size = parse_size(translator.get(BLOCK_SIZE).unwrap_or("64MB"));
        Ok(Self {
            domain: translator.name.clone(),
            block_size: block_size.filter(|size| (1..=BLOCK_SIZE_MAX).contains(size)).ok_or(BLOCK_SIZE)?,
            cached_max: count("shard-lru-limit", "16384")?,
            deletion_rate: count("shard-deletion-rate", "100")?,
        })
    }
}
