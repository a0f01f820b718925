//! Changes one brick's entry under a name, without destroying a fragment that another name needs.
//!
//! An inode that has moved is *parked*: renamed to a hidden name in the directory that is being healed. It gets
//! its proper name when that one is healed.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::brick::{ANONYMOUS_INODE_DIR_PREFIX, LINK_TO};
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::Request;
use gluster_format::iatt::Iatt;
use gluster_format::lease::SHARD_XATTR_PREFIX;
use uuid::Uuid;

use super::fragment::{DATA, METADATA};
use super::health::Health;
use super::lookup::{attributes_in, lookup_request};
use super::metadata::xattrs_in;
use super::transaction::Transaction;
use super::{DisperseSet, lost_and_found, version};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::errno::ensure;
use crate::healer_client::{HealerClient, rename_request};
use crate::inode::{DIRECTORY, FILE, is_link, kind};
use crate::operation::{NewEntry, Removal, xattrs_request};

/// Whether a name is that of a parked inode. Listings hide names with this prefix.
pub fn is_parked(name: &[u8]) -> bool {
    name.strip_prefix(ANONYMOUS_INODE_DIR_PREFIX.as_bytes())
        .is_some_and(|it| Uuid::try_parse_ascii(it).is_ok())
}

fn parked_name(gfid: Gfid) -> Vec<u8> {
    format!("{ANONYMOUS_INODE_DIR_PREFIX}{}", Uuid::from_bytes(gfid)).into_bytes()
}

/// What the removal of an entry must do with its inode.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Need {
    /// The inode is gone, or has another name on this brick.
    None,
    /// It has a proper name on other bricks, or may have.
    Parking,
    /// It can be read, but has only parked names. No application need have removed it.
    Rescue,
}

/// A name in a locked directory, on one brick.
pub struct SinkEntry<'a> {
    pub set: &'a Arc<DisperseSet>,
    pub transaction: &'a Transaction,
    pub brick: usize,
    pub name: &'a [u8],
    /// The inodes whose fragments need not be kept.
    pub discarded: &'a [Gfid],
}

impl SinkEntry<'_> {
    fn healer(&self) -> HealerClient {
        self.set.brick(self.brick)
    }

    /// Sends a change to the brick, as long as the directory is still locked there and for other clients.
    async fn change(&self, request: Request<'_>) -> Result<(), Errno> {
        self.transaction.require(self.set.data_bricks())?;
        if !self.transaction.lock().holders().contains(self.brick) {
            return Err(Errno::NOTCONN);
        }
        self.healer().call(request).await.map(drop)
    }

    /// Replaces the `present` entry with one for the `wanted` inode, or with none. Adds the inodes that remain
    /// parked to `parked`.
    pub async fn replace(
        &self,
        present: &Result<Iatt, Errno>,
        wanted: Option<&Iatt>,
        parked: &mut Vec<Gfid>,
    ) -> Result<(), Errno> {
        if let (Ok(old), Some(new)) = (present, wanted)
            && self.transaction.good().contains(self.brick)
            && ![old, new].iter().any(|it| kind(it.mode) == DIRECTORY)
        {
            if self.need(old).await != Need::None {
                parked.push(old.gfid);
                self.add_parked_name(old).await?;
            }
            // If the name were unused for a moment, an interruption would leave a good brick that votes for its absence.
            self.add_parked_name(new).await?;
            return self.rename((self.transaction.gfid(), &parked_name(new.gfid)), self.name).await;
        }
        match present {
            Ok(attributes) => self.remove(attributes, parked).await?,
            Err(Errno::NODATA) => self.remove_without_gfid().await?,
            Err(_) => {}
        }
        match wanted {
            Some(attributes) => self.create(attributes).await,
            None => Ok(()),
        }
    }

    async fn add_parked_name(&self, file: &Iatt) -> Result<(), Errno> {
        let name: &[u8] = &parked_name(file.gfid);
        match Box::pin(SinkEntry { name, ..*self }.create(file)).await {
            Err(Errno::EXIST) => Ok(()),
            added => added,
        }
    }

    /// Moves a directory to this name. If that undoes an interrupted rename, the empty directory that the rename has
    /// replaced is created again: it may be left on too few bricks to keep its name.
    async fn move_directory_here(&self, gfid: Gfid) -> Result<(), Errno> {
        let (parent, name) = self.healer().locate(gfid, |_| false).await.ok_or(Errno::AGAIN)?;
        let Some(replaced) = self.replaced_directory(parent, &name).await? else {
            return self.rename((parent, &name), self.name).await;
        };
        // The copy comes first, so that an interruption leaves enough bricks with the directory.
        self.add_parked_name(&replaced).await?;
        self.rename((parent, &name), self.name).await?;
        if parent != self.transaction.gfid() {
            // That directory is not locked. The heal of its name moves the copy there.
            return Ok(());
        }
        self.rename((parent, &parked_name(replaced.gfid)), &name).await
    }

    /// The directory that this brick lacks, and that another good brick of `parent` has as `name`.
    async fn replaced_directory(&self, parent: Gfid, name: &[u8]) -> Result<Option<Iatt>, Errno> {
        if is_parked(name) {
            return Ok(None);
        }
        let good = match parent == self.transaction.gfid() {
            true => self.transaction.good(),
            false => self.set.health(parent).await.good(),
        };
        for brick in good.iter().filter(|brick| *brick != self.brick && good.contains(self.brick)) {
            let entry = match self.set.brick(brick).call(lookup_request(parent, name)).await {
                Err(Errno::NOENT | Errno::NODATA | Errno::STALE) => continue,
                answer => attributes_in(&answer?)?,
            };
            if kind(entry.mode) == DIRECTORY
                && self.set.health(entry.gfid).await.absent().contains(self.brick)
            {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    async fn rename(&self, old: (Gfid, &[u8]), new_name: &[u8]) -> Result<(), Errno> {
        self.rename_to(old, (self.transaction.gfid(), new_name)).await
    }

    async fn rename_to(&self, old: (Gfid, &[u8]), new: (Gfid, &[u8])) -> Result<(), Errno> {
        self.change(rename_request(old, new)).await
    }

    async fn park(&self, entry: (Gfid, &[u8]), gfid: Gfid) -> Result<(), Errno> {
        self.rename(entry, &parked_name(gfid)).await
    }

    async fn unlink(&self, parent: Gfid, name: &[u8], is_directory: bool) -> Result<(), Errno> {
        let removal = Removal::new((parent, name), Dict::default());
        self.change(if is_directory { removal.rmdir_request(false) } else { removal.unlink_request() }).await
    }

    /// Removes what a brick's crash has left of a creation. Anything but an empty directory may have been put on
    /// the brick by hand, and is kept under a hidden name.
    async fn remove_without_gfid(&self) -> Result<(), Errno> {
        let parent = self.transaction.gfid();
        match self.unlink(parent, self.name, true).await {
            Err(Errno::NOTDIR | Errno::NOTEMPTY) => {
                self.park((parent, self.name), self.set.transport.new_gfid()).await
            }
            outcome => outcome,
        }
    }

    async fn need(&self, attributes: &Iatt) -> Need {
        if attributes.gfid == Gfid::default() || self.discarded.contains(&attributes.gfid) {
            return Need::None;
        }
        let inode = self.set.health(attributes.gfid).await;
        let enough = self.set.data_bricks();
        // The good bricks of a directory have all of its inodes, so unreachable ones can add nothing.
        let good = self.transaction.good();
        let unknown = inode.unreachable().filter(|it| good.contains(*it) || !good.contains(self.brick));
        let is_linked = inode.select(|it| it.attributes.nlink > 1).contains(self.brick);
        if is_linked && kind(attributes.mode) != DIRECTORY || inode.named().union(unknown).len() < enough {
            Need::None
        } else if !unknown.is_empty() || !self.is_only_parked(attributes.gfid, inode.named()).await {
            Need::Parking
        } else if inode.sources(DATA).intersection(inode.named()).len() >= enough && !is_link(attributes) {
            Need::Rescue
        } else {
            Need::None
        }
    }

    /// Whether all of `bricks` are known to have an inode under no other name than a parked one.
    async fn is_only_parked(&self, gfid: Gfid, bricks: BrickSet) -> bool {
        for brick in bricks.iter() {
            let found = self.set.brick(brick).locate(gfid, |(_, name)| is_parked(name)).await;
            if found.is_none_or(|(_, name)| !is_parked(&name)) {
                return false;
            }
        }
        true
    }

    /// Removes the entry, and a directory's contents from the bottom up.
    async fn remove(&self, attributes: &Iatt, parked: &mut Vec<Gfid>) -> Result<(), Errno> {
        let mut stack = vec![((self.transaction.gfid(), self.name.to_vec()), attributes.clone())];
        while let Some(((parent, name), attributes)) = stack.pop() {
            let need = self.need(&attributes).await;
            if need != Need::None {
                parked.push(attributes.gfid);
                if need == Need::Rescue {
                    Box::pin(self.set.prepare_lost_and_found()).await?;
                    let kept = Uuid::from_bytes(attributes.gfid).to_string();
                    self.rename_to((parent, &name), (lost_and_found::GFID, kept.as_bytes())).await?;
                } else if parent != self.transaction.gfid() || !is_parked(&name) {
                    self.park((parent, &name), attributes.gfid).await?;
                }
                continue;
            }
            match self.unlink(parent, &name, kind(attributes.mode) == DIRECTORY).await {
                Err(Errno::NOTEMPTY | Errno::EXIST) => {
                    let directory = attributes.gfid;
                    let children = self.first_entries(directory).await?;
                    stack.push(((parent, name), attributes));
                    stack
                        .extend(children.into_iter().map(|(child, of_child)| ((directory, child), of_child)));
                }
                outcome => outcome?,
            }
        }
        Ok(())
    }

    async fn first_entries(&self, directory: Gfid) -> Result<Vec<(Vec<u8>, Iatt)>, Errno> {
        let mut reader = self.healer().open_directory(directory).await?;
        loop {
            let entries = reader.next_entries().await?.ok_or(Errno::NOTEMPTY)?;
            if !entries.is_empty() {
                return Ok(entries);
            }
        }
    }

    /// Surveys an inode. If this brick lacks it, first makes sure that no transaction counts on the fragment that an
    /// interrupted removal has taken. A directory is locked for its removal, so no other client's transaction spans that.
    async fn health_before_copy(&self, wanted: &Iatt) -> Result<Health, Errno> {
        let inode = self.set.health(wanted.gfid).await;
        if !inode.absent().contains(self.brick) {
            return Ok(inode);
        }
        self.set.forget_fragment(&wanted.gfid, self.brick);
        if kind(wanted.mode) == DIRECTORY || inode.locks() <= self.set.holds_lock(&wanted.gfid).into() {
            return Ok(inode);
        }
        self.set.wait_for_holders(wanted.gfid).await?;
        Ok(self.set.health(wanted.gfid).await)
    }

    /// Adds the xattrs that make a new file a sharded file or a link file. No version is lower than that of a file
    /// that has never changed, so an empty copy of it may be taken for the latest.
    async fn add_creation_xattrs(
        &self,
        gfid: Gfid,
        holders: BrickSet,
        xdata: &mut Dict<'_>,
    ) -> Result<(), Errno> {
        for holder in holders.iter() {
            let answer = self.set.brick(holder).call(xattrs_request(gfid, b"")).await?;
            for (key, value) in xattrs_in(&answer)? {
                if key.starts_with(SHARD_XATTR_PREFIX.as_bytes()) || key == LINK_TO.as_bytes() {
                    xdata.set(key, Value::Binary(value.into()));
                }
            }
        }
        Ok(())
    }

    /// Gives the name to the `wanted` inode. If the brick lacks the inode, it gets an empty and outdated copy.
    async fn create(&self, wanted: &Iatt) -> Result<(), Errno> {
        let parent = self.transaction.gfid();
        let gfid = wanted.gfid;
        let mode = wanted.mode;
        let inode = self.health_before_copy(wanted).await?;
        if inode.present().contains(self.brick) && kind(mode) == DIRECTORY {
            return Box::pin(self.move_directory_here(gfid)).await;
        }
        if inode.present().contains(self.brick) {
            return self
                .change(NewEntry::new((parent, self.name), gfid, Dict::default()).link_request())
                .await;
        }
        ensure(inode.absent().contains(self.brick), Errno::AGAIN)?;
        let holder = inode.present().iter().next().ok_or(Errno::AGAIN)?;
        let has_data = matches!(kind(mode), FILE | DIRECTORY);
        self.set.mark_for_new_copy(gfid, &inode, has_data).await?;
        let latest = |counter: usize| {
            if !inode.sources(counter).is_empty() {
                return inode.version()[counter];
            }
            let versions =
                inode.fragments(inode.present()).map(|(_, it)| it.version[counter] & !version::HEALING);
            versions.max().unwrap_or_default()
        };
        let data_version = if has_data { version::outdated(latest(DATA), self.brick) } else { latest(DATA) };
        let mut xdata = Dict::from_iter([(&b"gfid-req"[..], Value::Gfid(gfid))]);
        self.set.add_initial_state(
            &mut xdata,
            kind(mode) == FILE,
            [data_version, version::outdated(latest(METADATA), self.brick)],
        );
        // Listings read one brick, and would show a link file that lacks its xattr.
        if kind(mode) == FILE && (is_link(wanted) || latest(METADATA) <= version::outdated(0, self.brick)) {
            Box::pin(self.add_creation_xattrs(gfid, inode.present(), &mut xdata)).await?;
        }
        let entry = NewEntry::new((parent, self.name), gfid, xdata);
        self.change(self.set.brick(holder).request_for_copy(entry, wanted).await?).await
    }
}
