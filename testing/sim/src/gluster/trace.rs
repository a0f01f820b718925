//! Formats each call as one line of a run's trace.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{PrePost, Reply, Request};
use gluster_format::lease::{Compound, Statement};
use gluster_format::xdr::{Reader, Xdr};

use super::blocks::number;
use super::history::id;
use super::shards::FILE_SIZE;
use super::world::Message;

/// Formats a call and its reply. For a compound call, includes the deferred changelog updates.
pub fn format_call(message: &Message, mut reply: Option<&[u8]>) -> String {
    let mut from = Reader::new(&message.arguments);
    let mut procedure = message.procedure;
    let mut text = String::new();
    if procedure.is_none() {
        let compound = Compound::read(&mut from).expect("as written");
        for deferred in &compound.deferred.0 {
            if let Ok((_, Request::FXattrOp(mark), _)) = deferred.unpack() {
                text += &format!("({}{}) ", short(&mark.gfid), changelogs(&mark.values));
            }
        }
        procedure = compound.procedure;
        reply =
            reply.map(Reader::new).and_then(|mut from| Statement::take(&mut from).ok().map(|_| from.rest()));
    }
    let Some(procedure) = procedure else { return text + "Leases" };
    let request = Request::read(procedure, &mut from).expect("as written");
    text + &format_request(&request, from.rest(), reply)
}

/// Formats a request and its outcome.
pub fn format_request(request: &Request<'_>, payload: &[u8], reply: Option<&[u8]>) -> String {
    // A READ reply has another format, and is not decoded here.
    let decoded = reply.map(|reply| Reply::<()>::read(&mut Reader::new(reply)));
    let outcome = match decoded {
        None => "waits".to_owned(),
        Some(Ok(reply)) if reply.result < 0 => format!("error {}", reply.errno),
        Some(decoded) => decoded.map(|reply| changelogs(&reply.xdata)).unwrap_or_default(),
    };
    let text = match request {
        Request::Lookup(r) => {
            let seen = reply.and_then(|reply| Reply::<PrePost>::read(&mut Reader::new(reply)).ok());
            let seen = seen.filter(|reply| reply.result == 0).map(|reply| reply.body.pre);
            let seen = seen.map(|seen| format!("{} {:o} {}B", short(&seen.gfid), seen.mode, seen.size));
            let sought = if r.name.is_empty() { short(&r.gfid) } else { path(&r.parent, &r.name) };
            format!("{sought} -> {}", seen.unwrap_or_default())
        }
        Request::Create(r) => format!("{} {}", path(&r.parent, &r.name), gfid(&r.xdata)),
        Request::MkNod(r) => format!("{} {} {:o}", path(&r.parent, &r.name), gfid(&r.xdata), r.mode),
        Request::MkDir(r) => format!("{} {}", path(&r.parent, &r.name), gfid(&r.xdata)),
        Request::Link(r) => format!("{} {}", path(&r.new_parent, &r.new_name), short(&r.gfid)),
        Request::Unlink(r) => path(&r.parent, &r.name),
        Request::RmDir(r) => path(&r.parent, &r.name),
        Request::Rename(r) => {
            format!("{} to {}", path(&r.old_parent, &r.old_name), path(&r.new_parent, &r.new_name))
        }
        Request::SetAttr(r) => format!("{} {:o} valid {:x}", short(&r.gfid), r.attributes.mode, r.valid),
        Request::SetXattr(r) => {
            r.values.pairs.iter().fold(short(&r.gfid), |text, (key, _)| text + " " + &word(key))
                + &changelogs(&r.values)
        }
        Request::Fsync(r) | Request::FsyncDir(r) => short(&r.gfid),
        Request::GetXattr(r) => format!("{} {}", short(&r.gfid), word(&r.name)),
        Request::RemoveXattr(r) => format!("{} {}", short(&r.gfid), word(&r.name)),
        Request::Stat(r) => short(&r.gfid),
        Request::ReadDirP(r) => short(&r.gfid),
        Request::Truncate(r) => format!("{} to {}", short(&r.gfid), r.offset),
        Request::Open(r) => short(&r.gfid),
        Request::Read(r) => format!("{} fd {} from {}", short(&r.gfid), r.fd, r.offset),
        Request::Write(r) => {
            format!("{} fd {} from {}: {:?}", short(&r.gfid), r.fd, r.offset, number(payload))
        }
        Request::FTruncate(r) => format!("{} to {}", short(&r.gfid), r.offset),
        Request::XattrOp(r) => format!("{}{}", short(&r.gfid), changelogs(&r.values)),
        Request::FXattrOp(r) => format!("{} fd {}{}", short(&r.gfid), r.fd, changelogs(&r.values)),
        Request::InodeLk(r) => {
            format!("{} {} {} from {}", short(&r.gfid), word(&r.domain), r.kind, r.range.start)
        }
        Request::FInodeLk(r) => format!("{} {} {} fd {}", short(&r.gfid), word(&r.domain), r.kind, r.fd),
        Request::EntryLk(r) => {
            format!("{} {} {} {}", short(&r.gfid), word(&r.domain), r.command, word(&r.name))
        }
        _ => String::new(),
    };
    format!("{:?} {text}: {outcome}", request.procedure())
}

/// Abbreviates a gfid in a simulation trace to the number of the operation that created the inode. The random
/// gfids of index directories are hidden, so that a seed always prints the same trace.
fn short(gfid: &Gfid) -> String {
    if id(gfid) < 1000 { format!("#{}", id(gfid)) } else { "internal".to_owned() }
}

fn path(parent: &Gfid, name: &[u8]) -> String {
    // A shard's name is a gfid and an index.
    let (gfid, index) = name.split_at(name.len().min(uuid::fmt::Hyphenated::LENGTH));
    let name = uuid::Uuid::try_parse_ascii(gfid)
        .map_or_else(|_| word(name), |gfid| short(gfid.as_bytes()) + &word(index));
    format!("{}/{name}", short(parent))
}

fn gfid(xdata: &Dict<'_>) -> String {
    let gfid = xdata.get("gfid-req").and_then(Value::as_bytes).and_then(|bytes| bytes.try_into().ok());
    gfid.map(|gfid| short(&gfid)).unwrap_or_default()
}

fn word(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Formats the `trusted.ec.` attribute `name`, unless it is zero.
fn dispersal_state(name: &[u8], value: &[u8]) -> Option<String> {
    let counters: Vec<i64> = value.as_chunks().0.iter().map(|bytes| i64::from_be_bytes(*bytes)).collect();
    match name {
        _ if counters.iter().all(|counter| *counter == 0) => None,
        b"config" => None,
        b"journal" => Some(format!(" journal of {} bytes", value.len())),
        b"version" => Some(format!(" version {counters:x?}")),
        _ => Some(format!(" {} {counters:?}", word(name))),
    }
}

/// Formats the non-zero changelogs and dispersal state in a dictionary, and a sharded file's size.
fn changelogs(values: &Dict<'_>) -> String {
    let counts = values.pairs.iter().filter_map(|(key, value)| {
        if **key == *FILE_SIZE.as_bytes() {
            return Some(format!(" size {}", i64::from_be_bytes(*value.as_bytes()?.first_chunk()?)));
        }
        if let Some(name) = key.strip_prefix(b"trusted.ec.") {
            return dispersal_state(name, value.as_bytes()?);
        }
        let name = key.strip_prefix(b"trusted.afr.")?;
        let counts: Vec<i32> =
            value.as_bytes()?.as_chunks::<4>().0.iter().map(|count| i32::from_be_bytes(*count)).collect();
        counts.iter().any(|count| *count != 0).then(|| format!(" {} {counts:?}", word(name)))
    });
    counts.collect()
}
