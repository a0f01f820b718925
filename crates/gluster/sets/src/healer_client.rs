//! A healer's calls to a single brick, shared by replica sets and disperse sets: the brick's indices and
//! directories, and the paths of its inodes.

use std::sync::Arc;

use futures_channel::oneshot;
use futures_util::future::join_all;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    ANONYMOUS_FD, Entry, EntryPlus, FTruncate, Listing, Lookup, OpenDir, OpenedFd, PrePost, ReadDir, Release,
    Rename, Request, RmDir, SymLink, Target, Unlink, Values,
};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT, bitrot};
use uuid::Uuid;

use crate::brick_set::BrickSet;
use crate::errno::optional;
use crate::inode::{DIRECTORY, SYMBOLIC_LINK, kind};
use crate::keys::INTERNAL_FOP_KEY;
use crate::locator::{self, Dentry, Tree};
use crate::operation::{NewEntry, NewInode, READDIR_BYTES, read_link_request, xattrs_request};
use crate::{Errno, Payload, RawReply, Result, Transport};

/// The pid `GF_CLIENT_PID_SELF_HEALD`, for calls that create an inode. Upstream's bricks need it for their
/// changelog, and to accept the requested gfid.
const SELF_HEALD_PID: i32 = -6;

/// The pid `GF_CLIENT_PID_NO_ROOT_SQUASH`, for a healer's other calls. Upstream's bricks serve any other
/// internal pid from one thread, and their idle threads spin while a second such call is queued
/// (`iot_worker`).
pub const HEALER_PID: i32 = -4;

pub fn healer_caller() -> Caller<'static> {
    Caller { pid: HEALER_PID, ..Caller::default() }
}

/// The virtual xattr that returns the gfid of a brick's index of inodes with pending counts
/// (`indices/xattrop`).
pub const PENDING_INDEX: &str = "glusterfs.xattrop_index_gfid";

pub fn rename_request<'a>(old: (Gfid, &'a [u8]), new: (Gfid, &'a [u8])) -> Request<'a> {
    let old_name = old.1.into();
    let new_name = new.1.into();
    Request::Rename(Rename {
        old_parent: old.0,
        new_parent: new.0,
        old_name,
        new_name,
        xdata: Dict::default(),
    })
}

/// Calls one brick with a healer's credentials.
#[derive(Clone)]
pub struct HealerClient {
    transport: Arc<dyn Transport>,
    number: usize,
}

impl Tree for HealerClient {
    async fn virtual_xattr(&self, gfid: Gfid, key: &str) -> Result<Vec<u8>> {
        self.xattr(gfid, key).await
    }

    async fn inode_named(&self, parent: Gfid, name: &[u8]) -> Result<Gfid> {
        Ok(self.lookup(parent, name).await?.gfid)
    }
}

impl HealerClient {
    pub fn new(transport: &Arc<dyn Transport>, number: usize) -> Self {
        Self { transport: Arc::clone(transport), number }
    }

    fn connection(&self) -> Option<u32> {
        self.transport.connection(self.number)
    }

    fn send(&self, caller: &Caller<'_>, request: Request<'_>) -> oneshot::Receiver<RawReply> {
        self.transport.call(self.number, caller, &request, Payload::default())
    }

    /// Opens one of the brick's indices, unless the brick has not created it yet.
    pub async fn open_index(&self, index_key: &str) -> Result<Option<DirectoryReader>> {
        optional(self.open_directory(self.index_gfid(index_key).await?).await)
    }

    /// The names in a directory of parked inodes, if the brick has it, each with the gfid that it spells.
    pub async fn parked_inodes(&self, directory: Gfid) -> Result<Vec<(Vec<u8>, Gfid)>> {
        let mut parked = Vec::new();
        let Some(mut list) = optional(self.open_directory(directory).await)? else { return Ok(parked) };
        while let Some(names) = list.next_names().await? {
            let with_gfid =
                |name: Vec<u8>| Uuid::try_parse_ascii(&name).ok().map(|it| (name, it.into_bytes()));
            parked.extend(names.into_iter().filter_map(with_gfid));
        }
        Ok(parked)
    }

    /// The files whose copies on this brick are damaged. GlusterFS's bricks list none.
    pub async fn damaged_files(&self) -> Vec<Gfid> {
        self.xattr(ROOT, bitrot::DAMAGED_FILES).await.unwrap_or_default().as_chunks().0.to_vec()
    }

    /// Makes the brick compare its copy with the signature. Fails with EIO if it is damaged, and with EINPROGRESS if the
    /// result must be asked for later. Succeeds if the copy has no signature, or the brick cannot check it.
    pub async fn verify(&self, gfid: Gfid) -> Result<()> {
        match self.xattr(gfid, bitrot::VERIFY).await {
            Ok(_) | Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(()),
            Err(errno) => Err(errno),
        }
    }

    /// Empties a damaged copy, after which the brick accepts data for it again. It serves none while the changelog
    /// `pending_key` blames it.
    pub async fn discard_damaged(&self, gfid: Gfid, pending_key: Option<&str>) -> Result<()> {
        let xdata =
            Dict::from_iter([(bitrot::DISCARD.as_bytes(), Value::text(pending_key.unwrap_or_default()))]);
        self.call(Request::FTruncate(FTruncate { gfid, fd: ANONYMOUS_FD, offset: 0, xdata })).await.map(drop)
    }

    pub async fn open_directory(&self, gfid: Gfid) -> Result<DirectoryReader> {
        let connection = self.connection();
        let answer = self.call(Request::OpenDir(OpenDir { gfid, ..OpenDir::default() })).await?;
        let fd = answer.body::<OpenedFd>()?.fd;
        Ok(DirectoryReader { brick: self.clone(), connection, gfid, fd, offset: 0 })
    }

    pub async fn call(&self, request: Request<'_>) -> Result<RawReply> {
        let creates = matches!(request, Request::MkNod(_) | Request::MkDir(_));
        let pid = if creates { SELF_HEALD_PID } else { HEALER_PID };
        RawReply::receive(self.send(&Caller { pid, ..Caller::default() }, request)).await
    }

    pub async fn xattr(&self, gfid: Gfid, key: &str) -> Result<Vec<u8>> {
        let answer = self.call(xattrs_request(gfid, key.as_bytes())).await?;
        let values = answer.body::<Values<'_>>()?.values;
        values.get(key).and_then(Value::as_bytes).map(<[u8]>::to_vec).ok_or(Errno::IO)
    }

    /// The value of a virtual xattr that is text, or `None` if the brick does not provide it.
    pub async fn text_xattr(&self, gfid: Gfid, key: &str) -> Option<Vec<u8>> {
        locator::text_xattr(self, gfid, key).await
    }

    pub async fn index_gfid(&self, index_key: &str) -> Result<Gfid> {
        self.xattr(ROOT, index_key).await?.try_into().map_err(|_| Errno::IO)
    }

    /// An inode's path, or `<gfid:…>` if the brick cannot resolve it.
    pub async fn path(&self, gfid: Gfid) -> Vec<u8> {
        locator::path(self, gfid).await
    }

    /// The attributes of the inode that `name` in `parent` refers to.
    pub async fn lookup(&self, parent: Gfid, name: &[u8]) -> Result<Iatt> {
        let request = Lookup { parent, name: name.into(), ..Lookup::default() };
        Ok(self.call(Request::Lookup(request)).await?.body::<PrePost>()?.pre)
    }

    /// Finds a name of an inode. Returns one for which `is_last_resort` holds only if the inode has no other.
    pub async fn locate(&self, gfid: Gfid, is_last_resort: impl Fn(&Dentry) -> bool) -> Option<Dentry> {
        locator::locate(self, gfid, is_last_resort).await
    }

    /// The request that makes an empty copy of an inode, which this brick has, on another brick.
    pub async fn request_for_copy<'a>(&self, mut entry: NewEntry<'a>, like: &Iatt) -> Result<Request<'a>> {
        let mode = like.mode;
        Ok(match kind(mode) {
            DIRECTORY => NewInode::Directory { mode, umask: 0 }.request(&entry),
            SYMBOLIC_LINK => {
                let answer = self.call(read_link_request(like.gfid)).await?;
                let target = answer.body::<Target<'_>>()?.path.into_owned().into();
                let NewEntry { parent, name, xdata, .. } = entry;
                Request::SymLink(SymLink { parent, name: name.into(), umask: 0, target, xdata })
            }
            _ => {
                entry.xdata.push(INTERNAL_FOP_KEY.as_bytes(), Value::Int(1));
                NewInode::Node { mode, umask: 0, dev: like.device_number().into() }.request(&entry)
            }
        })
    }

    /// Removes an entry from an index or from the anonymous inode directory. If that fails, the next crawl
    /// finds the entry again.
    pub async fn remove_internal_entry(&self, parent: Gfid, name: &[u8], is_directory: bool) {
        let request: Request<'_> = match is_directory {
            true => Request::RmDir(RmDir { parent, flags: 1, name: name.into(), ..RmDir::default() }),
            false => Request::Unlink(Unlink { parent, name: name.into(), ..Unlink::default() }),
        };
        drop(self.call(request).await);
    }
}

/// Each of `bricks`, with its server's UUID if the brick reports one.
pub async fn servers(bricks: BrickSet, client: impl Fn(usize) -> HealerClient) -> Vec<(usize, Option<Uuid>)> {
    let ask = async |brick: usize| {
        let text = client(brick).text_xattr(ROOT, "trusted.glusterfs.node-uuid").await;
        (brick, text.and_then(|text| Uuid::try_parse_ascii(&text).ok()))
    };
    join_all(bricks.iter().map(&ask)).await
}

/// An open directory on one brick, with the READDIR position. Dropping it closes the directory.
pub struct DirectoryReader {
    brick: HealerClient,
    /// The connection to which `fd` belongs.
    connection: Option<u32>,
    gfid: Gfid,
    fd: i64,
    offset: u64,
}

impl DirectoryReader {
    pub const fn gfid(&self) -> Gfid {
        self.gfid
    }

    fn is_connected(&self) -> bool {
        self.brick.connection() == self.connection
    }

    fn request(&self) -> Result<ReadDir<'static>> {
        let Self { gfid, fd, offset, .. } = *self;
        let request = ReadDir { gfid, fd, offset, size: READDIR_BYTES, ..ReadDir::default() };
        self.is_connected().then_some(request).ok_or(Errno::NOTCONN)
    }

    /// Reads the next batch of names. Returns `None` at the end.
    pub async fn next_names(&mut self) -> Result<Option<Vec<Vec<u8>>>> {
        let answer = self.brick.call(Request::ReadDir(self.request()?)).await?;
        let entries = answer.body::<Listing<Entry<'_>>>()?.0;
        let Some(last) = entries.last() else { return Ok(None) };
        self.offset = last.offset;
        Ok(Some(entries.iter().map(|entry| entry.name.to_vec()).filter(|name| !is_dot(name)).collect()))
    }

    /// Reads the next batch of names with their attributes. Returns `None` at the end.
    pub async fn next_entries(&mut self) -> Result<Option<Vec<(Vec<u8>, Iatt)>>> {
        let answer = self.brick.call(Request::ReadDirP(self.request()?)).await?;
        let entries = answer.body::<Listing<EntryPlus<'_>>>()?.0;
        let Some(last) = entries.last() else { return Ok(None) };
        self.offset = last.offset;
        let named = entries.into_iter().map(|entry| (entry.name.to_vec(), entry.attributes));
        Ok(Some(named.filter(|(name, _)| !is_dot(name)).collect()))
    }
}

impl Drop for DirectoryReader {
    fn drop(&mut self) {
        if self.is_connected() {
            let request = Request::ReleaseDir(Release { gfid: self.gfid, fd: self.fd, ..Release::default() });
            drop(self.brick.send(&healer_caller(), request));
        }
    }
}

fn is_dot(name: &[u8]) -> bool {
    matches!(name, b"." | b"..")
}
