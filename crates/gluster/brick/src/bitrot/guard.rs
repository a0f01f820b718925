//! Keeps requests away from damaged copies, announces changes of contents, and answers a healer's requests.

use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{DataChange, DataChangeKind, FTruncate, GetXattr, Request, Values};
use gluster_format::{Gfid, bitrot};
use rustix::io::{Errno, Result};

use super::block_sums;
use super::marks::is_damaged;
use super::quarantine::Quarantine;
use super::refills::Refills;
use super::verifier::{Verdict, Verifier};
use super::versioning::Versioning;
use crate::client::Call;
use crate::object::Object;
use crate::outcome::{Success, encode_reply};
use crate::response::{Response, error_response};
use crate::store::Store;

/// `GF_CLIENT_PID_SELF_HEALD` and `GF_CLIENT_PID_GLFS_HEAL`.
const HEALER_PIDS: [i32; 2] = [-6, -7];

/// Whether an XATTROP records that another replica has missed a change of data. A damaged copy takes no such change, and its
/// blame would only disqualify the copy that can repair it.
fn blames_for_data(changes: &Dict<'_>) -> bool {
    let mut pending =
        changes.pairs.iter().filter(|(key, _)| key.starts_with(b"trusted.afr.") && !key.ends_with(b".dirty"));
    pending.any(|(_, change)| {
        change.as_bytes().and_then(<[u8]>::first_chunk).is_some_and(|it| i32::from_be_bytes(*it) > 0)
    })
}

#[derive(Debug)]
pub struct DamageGuard {
    store: Arc<Store>,
    versioning: Arc<Versioning>,
    quarantine: Arc<Quarantine>,
    verifier: Arc<Verifier>,
    refills: Refills,
}

impl DamageGuard {
    pub fn new(
        store: &Arc<Store>,
        versioning: &Arc<Versioning>,
        quarantine: &Arc<Quarantine>,
        verifier: &Arc<Verifier>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            versioning: Arc::clone(versioning),
            quarantine: Arc::clone(quarantine),
            verifier: Arc::clone(verifier),
            refills: Refills::new(store),
        }
    }

    /// Executes a request by calling `run`, unless it concerns a damaged copy.
    pub fn execute(
        &self,
        call: &Call<'_>,
        request: &Request<'_>,
        run: impl FnOnce() -> Response,
    ) -> Response {
        let outcome = match request {
            Request::FTruncate(it) if it.xdata.contains(bitrot::DISCARD) => self.discard(call, it, run),
            _ if !self.versioning.is_on() => Ok(run()),
            _ if self.reads_refill(call, request) => Err(Errno::IO),
            Request::GetXattr(it) if call.caller.pid < 0 => Ok(self.answer_healer(it).unwrap_or_else(run)),
            Request::Unlink(it) => Ok(self.remove_name(&it.parent, &it.name, run)),
            Request::Rename(it) => Ok(self.remove_name(&it.new_parent, &it.new_name, run)),
            Request::FXattrOp(it) if call.caller.pid >= 0 && blames_for_data(&it.values) => {
                // Any failure of the check shows in the quarantine, or in the change that follows.
                let _ = self.verifier.verify_if_quick(&it.gfid);
                self.require_intact(call, it.fd, &it.gfid).map(|()| run())
            }
            Request::Seek(it) => self.require_intact(call, it.fd, &it.gfid).map(|()| run()),
            _ if let Some(change) = request.data_change()
                && let Some(gfid) = self.store.changed_file(&change) =>
            {
                self.verify_before_change(&change, &gfid);
                let begun =
                    self.versioning.begin_change(gfid, || self.store.inode_of_fd(call, change.fd, &gfid));
                begun.map(|_change| run())
            }
            _ => Ok(run()),
        };
        outcome.unwrap_or_else(|errno| error_response(request, errno))
    }

    /// Whether the reply would show the contents or the size of a copy that has been emptied for its repair.
    fn reads_refill(&self, call: &Call<'_>, request: &Request<'_>) -> bool {
        let gfid = match request {
            Request::Read(it) => it.gfid,
            Request::Seek(it) => it.gfid,
            Request::Stat(it) => it.gfid,
            Request::FStat(it) => it.gfid,
            _ => return false,
        };
        !HEALER_PIDS.contains(&call.caller.pid) && self.refills.contains(&gfid)
    }

    /// Completes the xdata that accompanies a copy's attributes. A client that would not understand it gets EIO.
    pub fn describe(&self, call: &Call<'_>, file: &Object, xdata: &mut Dict<'static>) -> Result<()> {
        if !self.is_damaged(file) {
            return Ok(());
        }
        xdata.push(bitrot::DAMAGED.as_bytes(), Value::Int(1));
        if call.client.knows_damage() { Ok(()) } else { Err(Errno::IO) }
    }

    /// Whether a copy has been emptied for its repair, and is not complete yet.
    pub fn is_refilling(&self, gfid: &Gfid) -> bool {
        self.versioning.is_on() && self.refills.contains(gfid)
    }

    pub fn is_damaged(&self, file: &Object) -> bool {
        self.versioning.is_on() && self.quarantine.holds(file)
    }

    fn require_intact(&self, call: &Call<'_>, fd: i64, gfid: &Gfid) -> Result<()> {
        if self.is_damaged(&self.store.inode_of_fd(call, fd, gfid)?) { Err(Errno::IO) } else { Ok(()) }
    }

    /// Damage that a change leaves in place would be covered by the next signature. A large file is not worth the wait.
    fn verify_before_change(&self, change: &DataChange<'_>, gfid: &Gfid) {
        let keeps_nothing = change.kind == DataChangeKind::Truncation && change.offset == 0;
        if !keeps_nothing && !self.versioning.changes().contains(gfid) {
            // Damage shows in the quarantine, and any other failure in the change itself.
            let _ = self.verifier.verify_if_quick(gfid);
        }
    }

    fn remove_name(&self, parent: &Gfid, name: &[u8], run: impl FnOnce() -> Response) -> Response {
        let named = self.store.resolve(parent, name).ok().flatten();
        let response = run();
        if let Some(gfid) = named.filter(|gfid| self.store.tree().handle(gfid).stat().is_err()) {
            self.versioning.changes().forget(&gfid);
            self.quarantine.unlist(&gfid);
            block_sums::remove(&self.store.tree().root.fd, &gfid);
        }
        response
    }

    fn answer_healer(&self, request: &GetXattr<'_>) -> Option<Response> {
        let value = match str::from_utf8(&request.name).ok()? {
            bitrot::DAMAGED_FILES => Ok(self.quarantine.files().into_flattened()),
            bitrot::VERIFY => self.verifier.request(&request.gfid).and_then(|verdict| match verdict {
                Verdict::Intact | Verdict::Unsigned => Ok(vec![1]),
                Verdict::Damaged => Err(Errno::IO),
                Verdict::NoFile => Err(Errno::STALE),
            }),
            bitrot::SIGNED_DIGEST => (self.store.inode(&request.gfid))
                .and_then(|file| Ok(self.versioning.signature(&file)?.ok_or(Errno::NODATA)?.digest.to_vec())),
            _ => return None,
        };
        let reply = value.map_err(Into::into).map(|bytes| {
            let length = bytes.len();
            let values = Dict::from_iter([(request.name.to_vec(), Value::Binary(bytes.into()))]);
            Success::from(Values { values, ..Values::default() }).with_op_ret(length)
        });
        Some(encode_reply(reply).into())
    }

    /// Empties a damaged copy, which then is an ordinary sink. Fails with EAGAIN if it is not damaged.
    fn discard(
        &self,
        call: &Call<'_>,
        request: &FTruncate<'_>,
        run: impl FnOnce() -> Response,
    ) -> Result<Response> {
        if call.caller.pid >= 0 || request.offset != 0 {
            return Err(Errno::PERM);
        }
        let file = self.store.inode(&request.gfid)?;
        let _guard = self.versioning.lock(&request.gfid);
        if !is_damaged(&file)? {
            return Err(Errno::AGAIN);
        }
        self.versioning.outdate(&file)?;
        if let Some(changelog) =
            request.xdata.text(bitrot::DISCARD).filter(|it| it.starts_with(b"trusted.afr."))
        {
            self.refills.add(request.gfid, String::from_utf8_lossy(changelog).into_owned());
        }
        let response = run();
        if file.stat()?.st_size == 0 {
            self.quarantine.release(&request.gfid, &file)?;
        }
        Ok(response)
    }
}
