//! The entry transactions of a replica set: the names that each locks, and the changelogs that record it.

use gluster_format::Gfid;
use gluster_format::fop::{ANONYMOUS_FD, Created, Linked, Request, Stat};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use crate::Result;
use crate::brick_set::BrickSet;
use crate::healer_client::rename_request;
use crate::inode::FILE;
use crate::lock::Lock;
use crate::operation::{CreatedFile, MadeInode, NewEntry, NewFile, NewInode, Removal};
use crate::replicate::{Replicate, Transaction, TransactionType};

impl Replicate {
    pub(super) fn entry_transaction<'a>(&'a self, parent: Gfid, name: &'a [u8]) -> Transaction<'a> {
        Transaction {
            kind: TransactionType::Entry,
            locks: vec![Lock::Entry { domain: &self.name, directory: parent, name }],
            targets: vec![(parent, name)],
            creates: None,
        }
    }

    fn creating_transaction<'a>(&'a self, entry: &NewEntry<'a>, kind: u32) -> Transaction<'a> {
        Transaction { creates: Some((entry.gfid, kind)), ..self.entry_transaction(entry.parent, entry.name) }
    }

    pub async fn create(
        &self,
        caller: &Caller<'_>,
        entry: &NewEntry<'_>,
        file: NewFile,
    ) -> Result<CreatedFile> {
        let transaction = self.creating_transaction(entry, FILE);
        let committed = self.transact(caller, transaction, |_| file.request(entry)).await?;
        self.require_reach(entry.reach, &committed.replies)?;
        let mut fds = vec![ANONYMOUS_FD; self.replica_count()];
        for (replica, answer) in committed.replies.successes() {
            fds[replica] = answer.body::<Created>()?.fd as i64;
        }
        let attributes = committed.replies.into_best(BrickSet::NONE)?.body::<Created>()?.attributes;
        let inode = MadeInode { attributes, good: committed.created };
        Ok(CreatedFile { inode, fds, connected: committed.connected })
    }

    pub async fn make_inode(
        &self,
        caller: &Caller<'_>,
        entry: &NewEntry<'_>,
        inode: NewInode<'_>,
    ) -> Result<MadeInode> {
        let transaction = self.creating_transaction(entry, inode.kind());
        let committed = self.transact(caller, transaction, |_| inode.request(entry)).await?;
        self.require_reach(entry.reach, &committed.replies)?;
        let attributes = committed.replies.into_best(BrickSet::NONE)?.body::<Linked>()?.attributes;
        Ok(MadeInode { attributes, good: committed.created })
    }

    pub async fn link(&self, caller: &Caller<'_>, entry: &NewEntry<'_>) -> Result<Iatt> {
        let transaction = self.entry_transaction(entry.parent, entry.name);
        let committed = self.transact(caller, transaction, |_| entry.link_request()).await?;
        self.require_reach(entry.reach, &committed.replies)?;
        Ok(committed.replies.into_best(BrickSet::NONE)?.body::<Linked>()?.attributes)
    }

    pub async fn unlink(&self, caller: &Caller<'_>, removal: &Removal<'_>) -> Result<()> {
        let transaction = self.entry_transaction(removal.parent, removal.name);
        let committed = self.transact(caller, transaction, |_| removal.unlink_request()).await?;
        self.require_reach(removal.reach, &committed.replies)
    }

    pub async fn rmdir(
        &self,
        caller: &Caller<'_>,
        removal: &Removal<'_>,
        directory: Gfid,
        is_recursive: bool,
    ) -> Result<()> {
        let mut transaction = self.entry_transaction(removal.parent, removal.name);
        // Also lock all entries of the directory itself. All clients lock in gfid order.
        let inside = Lock::Entry { domain: &self.name, directory, name: &[] };
        transaction.locks.insert(usize::from(directory > removal.parent), inside);
        let committed = self.transact(caller, transaction, |_| removal.rmdir_request(is_recursive)).await?;
        self.require_reach(removal.reach, &committed.replies)
    }

    pub async fn rename(
        &self,
        caller: &Caller<'_>,
        [old, new]: [(Gfid, &[u8]); 2],
        replaced_directory: Option<Gfid>,
        is_allowed: &(dyn Fn() -> bool + Sync),
    ) -> Result<()> {
        let mut names = vec![old, new];
        names.extend(replaced_directory.map(|directory| (directory, &[][..])));
        names.sort_unstable();
        names.dedup();
        let lock = |(directory, name)| Lock::Entry { domain: &self.name, directory, name };
        let transaction = Transaction {
            kind: TransactionType::Entry,
            locks: names.into_iter().map(lock).collect(),
            targets: vec![old, new],
            creates: None,
        };
        self.transact_if(caller, transaction, is_allowed, |_| rename_request(old, new)).await.map(drop)
    }

    /// Runs an entry transaction that changes nothing.
    pub async fn blame_absent_bricks(&self, caller: &Caller<'_>, parent: Gfid, name: &[u8]) -> Result<()> {
        let nothing = |_| Request::Stat(Stat { gfid: parent, ..Stat::default() });
        self.transact(caller, self.entry_transaction(parent, name), nothing).await.map(drop)
    }
}
