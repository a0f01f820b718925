//! Keeps the fragments of a file with several names. A brick that has missed a hard link is still good for the
//! file, but would lose its fragment with the name that it has.

use std::collections::BTreeSet;
use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::brick::{GFID2PATH, parse_gfid2path};
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Attributes, Lookup, Reply, Request};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::DisperseSet;
use super::claims::ATTRIBUTES;
use super::eager_lock::Access;
use super::fragment::DATA;
use super::names::HealedName;
use super::transaction::Transaction;
use crate::brick_set::BrickSet;
use crate::inode::{DIRECTORY, kind};
use crate::locator::Dentry;
use crate::operation::NewEntry;
use crate::{Errno, Result};

/// A file that has only one name on some bricks, and more on others.
pub struct MissedLinks {
    gfid: Gfid,
    /// The bricks that are good for the directory of that name, and would lose the file with it.
    pub lacking: BrickSet,
    /// Also the stale ones. If the file survived only with their help, self-heal would restore the removed name.
    with_one_name: BrickSet,
}

impl DisperseSet {
    /// Checks whether removing a name from a locked directory would take a fragment from a file that may have
    /// another name.
    pub(super) async fn find_missed_links(
        &self,
        directory: &Transaction,
        name: &[u8],
    ) -> Result<Option<MissedLinks>> {
        let entries = self.brick_entries(directory, name).await?;
        let files = || {
            let named = entries.iter().filter_map(|(brick, entry)| Some((*brick, entry.as_ref().ok()?)));
            named.filter(|(_, it)| kind(it.mode) != DIRECTORY)
        };
        let missed = |(_, linked): (usize, &Iatt)| {
            let lacking = files().filter(|(_, it)| it.gfid == linked.gfid && it.nlink == 1);
            let lacking: BrickSet = lacking.map(|(brick, _)| brick).collect();
            MissedLinks {
                gfid: linked.gfid,
                lacking: lacking.intersection(directory.good()),
                with_one_name: lacking,
            }
        };
        Ok(files().filter(|(_, it)| it.nlink > 1).map(missed).find(|it| !it.lacking.is_empty()))
    }

    /// The names that any brick records for a file.
    pub async fn recorded_names(&self, gfid: Gfid) -> BTreeSet<Dentry> {
        let xdata: Dict<'_> = Dict::from_iter([(format!("{GFID2PATH}*").into_bytes(), Value::Uint(0))]);
        let request = Request::Lookup(Lookup { gfid, xdata, ..Lookup::default() });
        let answers = self.ask_all(&Caller::default(), gfid, &request).await;
        let replies: Vec<(usize, Reply<'_, Attributes>)> = answers.decoded();
        let xattrs = replies.iter().flat_map(|(_, reply)| &reply.xdata.pairs);
        let records = xattrs.filter(|(key, _)| key.starts_with(GFID2PATH.as_bytes()));
        let names = records.filter_map(|(_, value)| parse_gfid2path(value.as_bytes()?));
        names.map(|(parent, name)| (parent, name.to_vec())).collect()
    }

    /// Heals a name on all connected bricks, even those that lack its directory.
    async fn heal_link(self: &Arc<Self>, parent: Gfid, name: &[u8]) -> Result<HealedName> {
        // An eager lock leaves out the bricks that have connected since it was taken.
        self.end_transaction(parent).await;
        // What this fails to do shows in the bricks that have the name.
        let _ = self.heal_path(parent).await;
        self.settle_name(parent, name).await
    }

    /// Heals a file's names other than the one that is to be `removed`. Fails with ENOTCONN if one cannot be
    /// healed, and the file depends on the bricks that lack it. The caller holds no lock of this layer.
    pub(super) async fn heal_missed_links(
        self: &Arc<Self>,
        missed: &MissedLinks,
        removed: (Gfid, &[u8]),
    ) -> Result<()> {
        let mut lacking = BrickSet::NONE;
        for (parent, name) in self.recorded_names(missed.gfid).await {
            if (parent, &name[..]) == removed {
                continue;
            }
            let epoch = self.transport.epoch();
            lacking = match self.heal_link(parent, &name).await {
                Ok(healed) if healed.inode == Some(missed.gfid) => missed.lacking.difference(healed.settled),
                // A stale brick may have kept the name.
                Ok(healed) if healed.settled != self.all() && self.transport.epoch() != epoch => {
                    missed.with_one_name
                }
                Ok(_) | Err(Errno::NOENT | Errno::STALE) => continue,
                Err(_) => missed.with_one_name,
            };
            if lacking.is_empty() {
                break;
            }
        }
        if lacking.is_empty() {
            return Ok(());
        }
        self.require_fragments_on(missed.gfid, self.all().difference(lacking)).await
    }

    /// Gives a new hard link to the bricks that are stale for its directory, since upstream's client removes the
    /// file's old name without regard to them. Fails if too few fragments would be left then.
    pub(super) async fn spread_link(
        self: &Arc<Self>,
        link: &NewEntry<'_>,
        mut linked: BrickSet,
    ) -> Result<()> {
        if !self.snapshot().still_connected().difference(linked).is_empty() {
            linked = self.heal_link(link.parent, link.name).await.map_or(linked, |it| it.settled);
        }
        self.require_fragments_on(link.gfid, linked).await
    }

    /// Fails with ENOTCONN unless `bricks` have enough good fragments of a file to decode.
    async fn require_fragments_on(self: &Arc<Self>, gfid: Gfid, bricks: BrickSet) -> Result<()> {
        self.end_transaction(gfid).await;
        let file = self.join(gfid, ATTRIBUTES, Access::Read).await?;
        let kept = file.found().sources(DATA).intersection(bricks);
        if kept.len() < self.data_bricks() { Err(Errno::NOTCONN) } else { Ok(()) }
    }
}
