//! The hidden directory `.snaps`, which shows each directory as it is in the volume's activated snapshots.
//!
//! The mount reads a snapshot as a second, read-only client. All calls block. Nothing here outlives the worker: after a
//! restart the kernel gets ESTALE, and looks the names up again.

mod clients;

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gluster_client::{DirStream, Errno, FileSystem, Handle, Inode};
use gluster_connections::blocking::Graph;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::OpenFlags;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};
use parking_lot::Mutex;
use xxhash_rust::xxh64::Xxh64;

pub use clients::Clients;
use clients::SnapshotName;

/// The FUSE node IDs of the view. They follow those of `.meta`.
pub const NODES: RangeInclusive<u64> = 0x7f01 << 48..=(0x7f02 << 48) - 1;

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Node {
    /// The directory whose `.snaps` this is, or is below. The kernel allows a directory only one path.
    top: Gfid,
    /// `None` for `.snaps` itself.
    inode: Option<(SnapshotName, Gfid)>,
}

impl Node {
    fn id(&self) -> u64 {
        let mut hasher = Xxh64::new(0);
        std::hash::Hash::hash(self, &mut hasher);
        NODES.start() | hasher.digest() >> 16
    }
}

/// A name and its value.
type Xattr = (Vec<u8>, Vec<u8>);

enum Opened {
    Snapshots(Vec<SnapshotName>),
    Directory(Arc<Graph>, Box<DirStream>),
    File(Arc<Graph>, Arc<Handle>),
}

pub struct SnapshotView {
    clients: Clients,
    /// Each with the kernel's lookup count.
    nodes: Mutex<HashMap<u64, (Node, u64)>>,
    opened: Mutex<HashMap<u64, Arc<Opened>>>,
    next_handle: AtomicU64,
}

fn entry_point_attributes() -> Iatt {
    Iatt { mode: libc::S_IFDIR | 0o755, nlink: 2, blksize: 4096, ..Iatt::default() }
}

async fn resolve(volume: &FileSystem, gfid: Gfid) -> Result<Arc<Inode>, Errno> {
    if gfid == ROOT { volume.root(&Caller::default()).await } else { volume.resolve(gfid).await }
}

impl SnapshotView {
    pub fn new(clients: Clients) -> Self {
        // A handle of an earlier worker must not match.
        let next_handle = AtomicU64::new(uuid::Uuid::new_v4().as_u64_pair().0 >> 1);
        Self { clients, nodes: Mutex::default(), opened: Mutex::default(), next_handle }
    }

    pub const fn clients(&self) -> &Clients {
        &self.clients
    }

    fn register(&self, node: Node) -> Result<u64, Errno> {
        let id = node.id();
        let mut nodes = self.nodes.lock();
        let (known, count) = nodes.entry(id).or_insert_with(|| (node.clone(), 0));
        if *known != node {
            return Err(Errno::IO);
        }
        *count += 1;
        Ok(id)
    }

    pub fn forget(&self, id: u64, times: u64) {
        let mut nodes = self.nodes.lock();
        if let Some((_, count)) = nodes.get_mut(&id) {
            *count = count.saturating_sub(times);
            if *count == 0 {
                nodes.remove(&id);
            }
        }
    }

    fn node(&self, id: u64) -> Result<Node, Errno> {
        self.nodes.lock().get(&id).map(|(node, _)| node.clone()).ok_or(Errno::STALE)
    }

    /// Runs `operation` on the inode of a node. Returns `None` for `.snaps` itself.
    fn on_inode<T>(
        &self,
        node: &Node,
        operation: impl AsyncFnOnce(&Arc<Graph>, Arc<Inode>) -> Result<T, Errno>,
    ) -> Result<Option<T>, Errno> {
        let Some((snapshot, gfid)) = &node.inode else { return Ok(None) };
        let graph = self.clients.connect(snapshot)?;
        graph
            .executor
            .run(async { operation(&graph, resolve(&graph.file_system, *gfid).await?).await })
            .map(Some)
    }

    /// Looks up the `.snaps` of a directory of the volume.
    pub fn enter(&self, top: Gfid) -> Result<(u64, Iatt), Errno> {
        Ok((self.register(Node { top, inode: None })?, entry_point_attributes()))
    }

    pub fn lookup(&self, caller: &Caller<'_>, parent: u64, name: &[u8]) -> Result<(u64, Iatt), Errno> {
        let mut node = self.node(parent)?;
        let found = self
            .on_inode(&node, async |graph, parent| graph.file_system.lookup(caller, &parent, name).await)?;
        let found = if let Some(((_, gfid), (inode, found))) = node.inode.as_mut().zip(found) {
            *gfid = inode.gfid;
            found
        } else {
            let snapshot =
                self.clients.list()?.into_iter().find(|it| it.name.as_bytes() == name).ok_or(Errno::NOENT)?;
            node.inode = Some((snapshot, node.top));
            // The directory is younger than the snapshot.
            self.attributes_of(caller, &node)
                .map_err(|errno| if errno == Errno::STALE { Errno::NOENT } else { errno })?
        };
        Ok((self.register(node)?, found))
    }

    fn attributes_of(&self, caller: &Caller<'_>, node: &Node) -> Result<Iatt, Errno> {
        let found =
            self.on_inode(node, async |graph, inode| graph.file_system.attributes(caller, &inode).await)?;
        Ok(found.unwrap_or_else(entry_point_attributes))
    }

    pub fn attributes(&self, caller: &Caller<'_>, id: u64) -> Result<Iatt, Errno> {
        self.attributes_of(caller, &self.node(id)?)
    }

    pub fn read_link(&self, caller: &Caller<'_>, id: u64) -> Result<Vec<u8>, Errno> {
        self.on_inode(&self.node(id)?, async |graph, inode| {
            graph.file_system.read_link(caller, &inode).await
        })?
        .ok_or(Errno::INVAL)
    }

    /// One xattr, or all if `name` is empty.
    pub fn xattrs(&self, caller: &Caller<'_>, id: u64, name: &[u8]) -> Result<Vec<Xattr>, Errno> {
        let found = self.on_inode(&self.node(id)?, async |graph, inode| {
            graph.file_system.xattrs(caller, &inode, name).await
        })?;
        Ok(found.unwrap_or_default())
    }

    /// Opens a file for reading, or a directory.
    pub fn open(&self, caller: &Caller<'_>, id: u64) -> Result<u64, Errno> {
        let opened = self.on_inode(&self.node(id)?, async |graph, inode| {
            Ok(if inode.is_directory() {
                Opened::Directory(Arc::clone(graph), Box::new(graph.file_system.open_dir(inode)?))
            } else {
                Opened::File(
                    Arc::clone(graph),
                    graph.file_system.open(caller, inode, OpenFlags::from_host(0)).await?,
                )
            })
        })?;
        let opened = match opened {
            Some(opened) => opened,
            None => Opened::Snapshots(self.snapshots_with(caller, self.node(id)?.top)?),
        };
        let handle = self.next_handle.fetch_add(1, Ordering::Relaxed);
        self.opened.lock().insert(handle, Arc::new(opened));
        Ok(handle)
    }

    /// The activated snapshots, without those that are older than the directory `top`.
    fn snapshots_with(&self, caller: &Caller<'_>, top: Gfid) -> Result<Vec<SnapshotName>, Errno> {
        let mut all = self.clients.list()?;
        if top != ROOT {
            all.retain(|snapshot| {
                let found = self.attributes_of(caller, &Node { top, inode: Some((snapshot.clone(), top)) });
                !matches!(found, Err(Errno::STALE | Errno::NOENT))
            });
        }
        Ok(all)
    }

    fn opened(&self, handle: u64) -> Result<Arc<Opened>, Errno> {
        self.opened.lock().get(&handle).cloned().ok_or(Errno::STALE)
    }

    pub fn read(&self, caller: &Caller<'_>, handle: u64, offset: u64, size: u32) -> Result<Vec<u8>, Errno> {
        let Opened::File(graph, file) = &*self.opened(handle)? else { return Err(Errno::ISDIR) };
        Ok(graph.executor.run(graph.file_system.read(caller, file, offset, size))?.bytes().to_vec())
    }

    /// Passes the node ID, `d_type` and name of each entry from number `first` on to `take`, until that returns false.
    pub fn list(
        &self,
        id: u64,
        handle: u64,
        first: u64,
        mut take: impl FnMut(u64, u32, &[u8]) -> bool,
    ) -> Result<(), Errno> {
        let Node { top, inode } = self.node(id)?;
        let child = |snapshot: &SnapshotName, gfid| Node { top, inode: Some((snapshot.clone(), gfid)) }.id();
        match (&*self.opened(handle)?, inode) {
            (Opened::Snapshots(all), _) => {
                all.iter()
                    .skip(first as usize)
                    .all(|it| take(child(it, top), libc::DT_DIR.into(), it.name.as_bytes()));
                Ok(())
            }
            (Opened::Directory(graph, stream), Some((snapshot, _))) => graph.executor.run(async {
                let mut is_empty = true;
                // The right to list was checked when the directory was opened.
                while is_empty
                    && (graph.file_system.read_dir(&Caller::default(), stream, first, |_, entry| {
                        is_empty = false;
                        take(child(&snapshot, entry.attributes.gfid), entry.kind, &entry.name)
                    }))
                    .await?
                {}
                Ok(())
            }),
            _ => Err(Errno::NOTDIR),
        }
    }

    pub fn close(&self, handle: u64) {
        let opened = self.opened.lock().remove(&handle);
        match opened.as_deref() {
            Some(Opened::Directory(graph, stream)) => graph.executor.run(graph.file_system.close_dir(stream)),
            Some(Opened::File(graph, file)) => graph.executor.run(graph.file_system.release(file)),
            Some(Opened::Snapshots(_)) | None => {}
        }
    }
}
