//! Requests for `.snaps`. They run on threads of their own, so that a snapshot's bricks cannot stall the mount.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::Duration;

use fuse::abi::{Attr, AttrOut, EntryOut, OpenOut, ReadIn, StatfsOut};
use fuse::{Answer, Directory, Entry, Errno, Operation, Request};
use futures_channel::oneshot;
use gluster_format::iatt::Iatt;
use gluster_format::volfile::Volume as Translator;
use parking_lot::RwLock;
use threads::ThreadPool;

use super::xattrs::sized;
use super::{Handler, Outcome, to_fuse_errno};
use crate::snapshot_view::{Clients, NODES, SnapshotView};

const THREADS: usize = 4;

/// How long the kernel caches what is in a snapshot. The snapshot can go away.
const VALIDITY: Duration = Duration::from_secs(1);

pub(super) struct SnapshotRequests {
    view: Arc<SnapshotView>,
    /// `None` while `features.uss` is off.
    name: RwLock<Option<String>>,
    threads: ThreadPool,
}

impl SnapshotRequests {
    pub fn new(clients: Clients) -> Self {
        Self {
            view: Arc::new(SnapshotView::new(clients)),
            name: RwLock::default(),
            threads: ThreadPool::new("snapshots", THREADS),
        }
    }

    /// Returns whether the directory has appeared or has got another name.
    pub fn follow(&self, translators: &[Translator]) -> bool {
        let view = translators.iter().find(|node| node.kind == "features/snapview-client");
        let hosts = translators.iter().filter_map(|node| node.get("remote-host"));
        self.view.clients().set_brick_hosts(hosts.map(str::to_owned).collect());
        let name = view.map(|node| node.get("snapshot-directory").unwrap_or(".snaps").to_owned());
        std::mem::replace(&mut *self.name.write(), name.clone()) != name && name.is_some()
    }

    pub fn is_meant(&self, request: &Request<'_>) -> bool {
        match request.operation {
            Operation::Forget(_) | Operation::BatchForget(_) => false,
            _ if NODES.contains(&request.node) => true,
            Operation::Lookup(name) if name.as_bytes().starts_with(b".") => {
                self.name.read().as_deref().is_some_and(|own| name == own)
            }
            Operation::Rename { new_dir: other, .. } | Operation::Link { old_node: other, .. } => {
                NODES.contains(&other)
            }
            _ => false,
        }
    }

    pub fn forget(&self, node: u64, times: u64) {
        self.view.forget(node, times);
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&SnapshotView) -> Result<T, gluster_client::Errno> + Send + 'static,
    ) -> Result<T, Errno> {
        let view = Arc::clone(&self.view);
        let (sender, outcome) = oneshot::channel();
        self.threads.run(move || _ = sender.send(job(&view))).map_err(|_| Errno::NOMEM)?;
        outcome.await.map_err(|_| Errno::IO)?.map_err(to_fuse_errno)
    }
}

fn list(
    view: &SnapshotView,
    node: u64,
    read: ReadIn,
    is_plus: bool,
) -> Result<Vec<u8>, gluster_client::Errno> {
    let mut out = Directory::new(read.size);
    let mut next_offset = read.offset;
    view.list(node, read.fh, read.offset, |ino, kind, name| {
        next_offset += 1;
        let entry = Entry { ino, next_offset, kind, name: OsStr::from_bytes(name) };
        if is_plus { out.push_plus(&EntryOut::default(), &entry) } else { out.push(&entry) }
    })?;
    Ok(out.into_bytes())
}

impl Handler {
    /// Answers a request for which [`SnapshotRequests::is_meant`] holds.
    pub(super) async fn answer_snapshot_view(&self, request: &Request<'_>) -> Outcome {
        let requests = &self.snapshots;
        let node = request.node;
        let caller = self.caller(request);
        // Programs would take a file with the live one's number for the same file.
        let attr = |ino: u64, found: &Iatt| Attr { ino, ..self.attr(found) };
        let entry =
            |(id, found): (u64, Iatt), valid| Answer::Entry(EntryOut::found(attr(id, &found), 0, valid));
        Ok(match request.operation {
            Operation::Lookup(_) if !NODES.contains(&node) => {
                let top = self.nodes.gfid(node).ok_or(Errno::STALE)?;
                entry(requests.view.enter(top).map_err(to_fuse_errno)?, Duration::ZERO)
            }
            // An NFS server asks for these, and cannot export the view.
            Operation::Lookup(name) if name == "." || name == ".." => return Err(Errno::STALE),
            Operation::Lookup(name) => {
                let name = name.as_bytes().to_vec();
                entry(requests.run(move |view| view.lookup(&caller, node, &name)).await?, VALIDITY)
            }
            Operation::Getattr(_) => Answer::Attr(AttrOut::new(
                attr(node, &requests.run(move |view| view.attributes(&caller, node)).await?),
                VALIDITY,
            )),
            Operation::Readlink => {
                Answer::Bytes(requests.run(move |view| view.read_link(&caller, node)).await?)
            }
            Operation::Open(open) | Operation::Opendir(open)
                if open.flags as i32 & (libc::O_ACCMODE | libc::O_TRUNC) == 0 =>
            {
                Answer::Opened(OpenOut {
                    fh: requests.run(move |view| view.open(&caller, node)).await?,
                    ..OpenOut::default()
                })
            }
            Operation::Read(&read) => Answer::Bytes(
                requests.run(move |view| view.read(&caller, read.fh, read.offset, read.size)).await?,
            ),
            Operation::Readdir(&read) => {
                Answer::Bytes(requests.run(move |view| list(view, node, read, false)).await?)
            }
            Operation::Readdirplus(&read) => {
                Answer::Bytes(requests.run(move |view| list(view, node, read, true)).await?)
            }
            Operation::Release(&release) | Operation::Releasedir(&release) => {
                let close = move |view: &SnapshotView| {
                    view.close(release.fh);
                    Ok(Answer::Done)
                };
                requests.run(close).await?
            }
            Operation::Getxattr(_, name) if self.hides(name.as_bytes()) => return Err(Errno::NODATA),
            Operation::Getxattr(args, name) => {
                let key = name.as_bytes().to_vec();
                let found = requests.run(move |view| view.xattrs(&caller, node, &key)).await?;
                sized(
                    found.into_iter().find(|(key, _)| key == name.as_bytes()).ok_or(Errno::NODATA)?.1,
                    args.size,
                )?
            }
            Operation::Listxattr(args) => {
                let found = requests.run(move |view| view.xattrs(&caller, node, b"")).await?;
                let names = found.into_iter().map(|(name, _)| name).filter(|name| !self.hides(name));
                sized(names.flat_map(|name| name.into_iter().chain([0])).collect(), args.size)?
            }
            Operation::Flush(_) | Operation::Fsync(_) | Operation::Fsyncdir(_) => Answer::Done,
            Operation::Statfs => {
                Answer::Statfs(StatfsOut { bsize: 4096, namelen: 255, ..StatfsOut::default() })
            }
            // ENOSYS turns an operation off for the whole mount, so it suits only those that the mount lacks.
            Operation::Statx(_) | Operation::Poll(_) => return Err(Errno::NOSYS),
            // The kernel then reads and writes.
            Operation::CopyFileRange(..) | Operation::CopyFileRange64(..) => return Err(Errno::XDEV),
            Operation::Ioctl(..) => return Err(Errno::NOTTY),
            // The whole file is data.
            Operation::Lseek(&seek) => {
                let size = requests.run(move |view| view.attributes(&caller, node)).await?.size;
                let offset = if seek.whence == libc::SEEK_HOLE as u32 { size } else { seek.offset };
                Answer::Offset((seek.offset < size).then_some(offset).ok_or(Errno::NXIO)?)
            }
            // A snapshot's file is read-only, so a lock has no writer to exclude.
            Operation::Setlk(_) | Operation::Setlkw(_) => Answer::Done,
            _ => return Err(Errno::ROFS),
        })
    }
}
