//! A request in progress, and its copy while it is suspended.

use gluster_format::fop::Request;
use gluster_format::lease::{Deferred, Survey};

use crate::client::{Call, Client};

/// A request as received, with everything needed to suspend it until a lease is returned and then retry it.
pub struct Incoming<'a> {
    pub call: &'a Call<'a>,
    pub xid: u32,
    pub request: &'a Request<'a>,
    pub payload: &'a [u8],
    /// The request arrived in a compound call (Lockstep's RPC that adds lease handling to a file operation),
    /// so its client accepts leases.
    pub is_compound: bool,
}

impl Incoming<'_> {
    /// Copies the request, so that it can be retried later.
    pub fn parked(&self) -> ParkedCall {
        let &Self { call, xid, request, payload, is_compound } = self;
        ParkedCall {
            client: call.client.clone(),
            xid,
            call: Deferred::new(call.caller, request, payload),
            is_compound,
            prefetch: None,
        }
    }
}

/// A call that waits for leases on an inode to be returned, for a lock or for `quotad`.
#[derive(Debug)]
pub struct ParkedCall {
    pub client: Client,
    pub xid: u32,
    pub call: Deferred<'static>,
    pub is_compound: bool,
    /// Set if the call waits for inodes that its prefetch has recalled.
    pub prefetch: Option<Prefetch>,
}

/// A page of a directory listing that a compound call requests for the client's cache.
#[derive(Debug)]
pub struct Prefetch {
    pub page: Survey,
    /// How often the call has waited for recalls.
    pub waits: u32,
}
