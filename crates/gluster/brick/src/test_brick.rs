//! A brick on a temporary directory, for tests that send it requests as a server does.

use std::cell::Cell;
use std::ops::Deref;
use std::path::PathBuf;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Create, Created, FTruncate, Release, Reply, Request, Write};
use gluster_format::open_flags::{O_CREAT, O_RDWR};
use gluster_format::rpc::Caller;
use gluster_format::xdr::{Reader, Xdr};
use gluster_format::{Gfid, ROOT};
use rustix::io::{Errno, Result};
use tempfile::TempDir;
use uuid::Uuid;

use crate::brick::Brick;
use crate::client::{Call, Client, ClientId};
use crate::policy::Policy;
use crate::response::Response;
use crate::store::BrickConfig;

/// A file that the test's client has open.
#[derive(Clone, Copy, Debug)]
pub struct File {
    pub gfid: Gfid,
    pub fd: i64,
}

pub struct TestBrick {
    brick: Brick,
    directory: TempDir,
    pub client: Client,
    /// The pid and the lock owner of the next calls.
    pub caller: Cell<(i32, &'static [u8])>,
}

impl Deref for TestBrick {
    type Target = Brick;

    fn deref(&self) -> &Brick {
        &self.brick
    }
}

/// The `op_ret` of an encoded reply, or its error.
pub fn status(reply: &[u8]) -> Result<i32> {
    let mut from = Reader::new(reply);
    match (i32::read(&mut from).unwrap(), i32::read(&mut from).unwrap()) {
        (-1, errno) => Err(Errno::from_raw_os_error(errno)),
        (result, _) => Ok(result),
    }
}

impl TestBrick {
    /// Returns `None` if the test must be skipped.
    pub fn new(test: &str, policy: Policy) -> Option<Self> {
        let directory = is_root(test).then(|| tempfile::tempdir().unwrap())?;
        let brick = Brick::open(options(&directory), policy).unwrap();
        Some(Self { brick, directory, client: Client::new(ClientId(1)), caller: Cell::new((7, b"")) })
    }

    /// Restarts the brick.
    pub fn reopen(self, policy: Policy) -> Self {
        let Self { brick, directory, caller, .. } = self;
        let config = brick.store().config().clone();
        drop(brick);
        Self {
            brick: Brick::open(config, policy).unwrap(),
            directory,
            client: Client::new(ClientId(2)),
            caller,
        }
    }

    pub fn send(&self, request: &Request<'_>, payload: &[u8]) -> Response {
        let (pid, lock_owner) = self.caller.get();
        let caller = Caller { pid, lock_owner: lock_owner.into(), ..Caller::default() };
        self.serve(&Call { caller: &caller, client: &self.client }, 1, request, payload)
    }

    pub fn call(&self, request: &Request<'_>) -> Result<i32> {
        status(&self.send(request, b"data").reply.expect("the call does not block"))
    }

    /// Creates a file in the root, or opens the existing one.
    pub fn create(&self, name: &str) -> File {
        let flags = O_CREAT | O_RDWR;
        let xdata = gfid_xdata(Uuid::new_v4().as_bytes());
        let request =
            Create { parent: ROOT, flags, mode: 0o644, umask: 0, name: name.as_bytes().into(), xdata };
        let reply = self.send(&Request::Create(request), &[]).reply.unwrap();
        assert_eq!(status(&reply), Ok(0));
        let created: Created = Reply::read(&mut Reader::new(&reply)).unwrap().body;
        File { gfid: created.attributes.gfid, fd: created.fd as i64 }
    }

    pub fn write(&self, File { gfid, fd }: File, bytes: &[u8]) -> Result<i32> {
        let request = Request::Write(Write { gfid, fd, size: bytes.len() as u32, ..Write::default() });
        status(&self.send(&request, bytes).reply.expect("the write does not block"))
    }

    pub fn truncate(&self, File { gfid, fd }: File) -> Result<i32> {
        self.call(&Request::FTruncate(FTruncate { gfid, fd, ..FTruncate::default() }))
    }

    pub fn release(&self, File { gfid, fd }: File) -> Result<i32> {
        self.call(&Request::Release(Release { gfid, fd, ..Release::default() }))
    }

    pub fn path_of(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn content(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.path_of(name)).unwrap()
    }
}

/// Whether the test runs as root, which creating files on a brick requires. Prints a skip message otherwise.
pub fn is_root(test: &str) -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        eprintln!("skip {test}: not root");
    }
    is_root
}

pub fn options(brick_dir: &TempDir) -> BrickConfig {
    BrickConfig {
        directory: brick_dir.path().to_owned(),
        volume_id: Uuid::new_v4(),
        volume: "v".into(),
        host: "here".into(),
        server: None,
    }
}

pub fn gfid_xdata(gfid: &Gfid) -> Dict<'static> {
    Dict::from_iter([(&b"gfid-req"[..], Value::Binary(gfid.to_vec().into()))])
}

/// Serves a request that does not block, and decodes the body of its reply.
pub fn reply_to<B: for<'a> Xdr<'a>>(
    brick: &Brick,
    call: &Call<'_>,
    request: Request<'_>,
    payload: &[u8],
) -> Result<B> {
    let reply = brick.serve(call, 1, &request, payload).reply.expect("the call does not block");
    status(&reply).map(|_| Reply::read(&mut Reader::new(&reply)).unwrap().body)
}
