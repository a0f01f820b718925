//! A brick's reply.

use futures_channel::oneshot;
use gluster_format::fop::Reply;
use gluster_format::xdr::{Reader, Xdr};

use crate::{Errno, Result};

#[derive(Debug)]
pub struct RawReply {
    /// The whole RPC record, including the header.
    pub record: Vec<u8>,
    /// Offset in `record` at which the results start.
    pub results: usize,
}

impl RawReply {
    /// Makes a reply that no brick has sent.
    pub fn encode<'a>(reply: &impl Xdr<'a>) -> Self {
        let mut record = Vec::with_capacity(512);
        reply.write(&mut record);
        Self { record, results: 0 }
    }

    /// Waits for a successful reply. Fails with the brick's error, or with ENOTCONN if the call is cancelled.
    pub async fn receive(call: oneshot::Receiver<Self>) -> Result<Self> {
        let reply = call.await.map_err(|_| Errno::NOTCONN)?;
        reply.status().map(|()| reply)
    }

    /// Decodes the results that follow the status and the xdata.
    pub fn body<'a, B: Xdr<'a>>(&'a self) -> Result<B> {
        Ok(self.decode::<Reply<'a, B>>()?.0.body)
    }

    /// Decodes `op_ret` and `op_errno`, with which every reply starts.
    ///
    /// # Errors
    /// The brick's error, or EIO if the reply is too short.
    pub fn status(&self) -> Result<()> {
        let mut from = Reader::new(&self.record[self.results..]);
        let mut next = || i32::read(&mut from).map_err(|_| Errno::IO);
        let result = next()?;
        let errno = next()?;
        // Some operations return a positive count on success.
        if result < 0 { Err(Errno(errno)) } else { Ok(()) }
    }

    /// Decodes the results, and returns them with the payload that follows.
    pub fn decode<'a, T: Xdr<'a>>(&'a self) -> Result<(T, &'a [u8])> {
        let mut from = Reader::new(&self.record[self.results..]);
        // A correct brick never sends a malformed reply.
        let results = T::read(&mut from).map_err(|_| Errno::IO)?;
        Ok((results, from.rest()))
    }
}
