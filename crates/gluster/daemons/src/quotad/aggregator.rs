//! The RPC program with which bricks ask for a directory's usage and limits.

use std::sync::Arc;

use futures_executor::block_on;
use gluster_client::Errno;
use gluster_format::dict::{Dict, Value};
use gluster_format::handshake::Done;
use gluster_format::program::DUMP;
use gluster_format::quota::{
    AGGREGATOR, AGGREGATOR_LOOKUP, AggregatorLookup, AggregatorReply, LegacyIatt, PARENTS, PUBLIC, SIZE,
    VOLUME_KEY,
};
use gluster_format::rpc::Call;
use gluster_format::xdr::{Reader, Xdr};
use gluster_rpc::{Connection, Outcome, ProgramTable, Service};

use super::volumes::Volumes;

const OFFER: ProgramTable = ProgramTable(&[("GF-DUMP", DUMP), ("GlusterFS 3.3", AGGREGATOR)]);

pub struct Aggregator(pub Volumes);

fn reply_with<'a>(value: &impl Xdr<'a>) -> Outcome {
    let mut bytes: Vec<u8> = Vec::new();
    value.write(&mut bytes);
    Outcome::Reply(bytes, Vec::new())
}

impl Aggregator {
    fn lookup(&self, request: &AggregatorLookup<'_>) -> Result<AggregatorReply<'static>, Errno> {
        let wanted = Dict::deserialize(&request.xdata).map_err(|_| Errno::INVAL)?;
        let name = wanted.text(VOLUME_KEY).and_then(|name| str::from_utf8(name).ok());
        // The volume may be in a volfile that is still being loaded, and bricks retry after ENOTCONN.
        let volume = self.0.get(name.ok_or(Errno::INVAL)?).ok_or(Errno::NOTCONN)?;
        let found = block_on(volume.directory_quota(request.gfid))?;
        // A brick fails the operation if the size is missing, so a directory that is not counted yet is empty.
        let value = |name: &str| match name {
            SIZE => Some(found.usage.unwrap_or_default().encode(true)),
            PARENTS => (!found.parents.is_empty()).then(|| found.parents.concat()),
            _ => found.limit(name).map(|limit| limit.encode()),
        };
        let names = PUBLIC.into_iter().chain([PARENTS]).filter(|name| wanted.contains(name));
        let xdata: Dict<'_> =
            names.filter_map(|name| Some((name.as_bytes(), Value::Binary(value(name)?.into())))).collect();
        let it = &found.attributes;
        let gfid = it.gfid;
        let ino = it.ino;
        let mode = it.mode;
        let nlink = it.nlink;
        let uid = it.uid;
        let gid = it.gid;
        Ok(AggregatorReply {
            attributes: LegacyIatt { gfid, ino, mode, nlink, uid, gid, ..LegacyIatt::default() },
            xdata: xdata.serialize().into(),
            ..AggregatorReply::default()
        })
    }
}

impl Service for Aggregator {
    type Session = ();

    fn connected(&self, _connection: &Connection<()>) {}

    fn call(&self, _connection: &Arc<Connection<()>>, call: &Call<'_>, mut arguments: Reader<'_>) -> Outcome {
        let (program, version, procedure) = call.procedure;
        match ((program, version), procedure) {
            (DUMP, 1) => Outcome::Reply(OFFER.dump(), Vec::new()),
            (DUMP, 2) => reply_with(&Done::default()),
            (AGGREGATOR, AGGREGATOR_LOOKUP) => match AggregatorLookup::read(&mut arguments) {
                Ok(request) => reply_with(&self.lookup(&request).unwrap_or_else(|Errno(errno)| {
                    AggregatorReply { result: -1, errno, ..AggregatorReply::default() }
                })),
                Err(why) => Outcome::ProtocolViolation(why.to_string()),
            },
            _ => Outcome::Rejected(OFFER.rejection(program, version)),
        }
    }

    fn disconnected(&self, _connection: &Connection<()>) {}
}
