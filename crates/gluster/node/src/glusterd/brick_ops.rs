//! Sends management requests (`GD_BRICK_PROGRAM`) to bricks and self-heal daemons, Lockstep's or GlusterFS's,
//! on their Unix sockets.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use gluster_api::{
    BrickSpec, BrickStatistics, BrickTable, ClientStatus, StatisticsQuery, TableValues, TopFile, Volume,
};
use gluster_format::bitrot::ScrubReport;
use gluster_format::crawl::HealOp;
use gluster_format::dict::{Dict, Value};
use gluster_format::management::{BrickOp, BrickOpReply, STATUS_CLIENTS};
use gluster_format::program::{self, Brick};
use gluster_format::snapshot::{self, BrickReply, BrickRequest};
use gluster_format::statistics::Period;
use gluster_format::xdr::{Reader, Xdr};

use gluster_rpc::client::{self, protocol_error};

use super::host::Host;

/// How long `glusterd` waits for a brick or self-heal daemon to reply to a management request. They reply
/// once an operation has started, not when it completes.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Sends a heal operation for the given sets (numbered from 0) to the self-heal daemon at `socket`.
/// Returns a serialized dictionary.
///
/// # Errors
/// If the daemon does not reply, or rejects the operation.
pub fn heal(
    host: &dyn Host,
    socket: &Path,
    volume: &Volume,
    sets: &[u32],
    op: HealOp,
) -> io::Result<Vec<u8>> {
    let mut input = Dict::default();
    for (index, set) in sets.iter().enumerate() {
        let translator = volume.set_name(*set as usize);
        input.push(format!("xl-{index}").into_bytes(), Value::text(&translator));
        input.push(translator.into_bytes(), Value::Int(i64::from(*set)));
    }
    input.push(&b"volname"[..], Value::text(&volume.name));
    input.push(&b"count"[..], Value::Int(sets.len() as i64));
    input.push(&b"xl-op"[..], Value::Int(op as i64));
    host.call(socket, Brick::XlatorOp, "", &input)
}

/// Lists the clients of the brick whose process listens at `socket`.
///
/// # Errors
/// If the brick does not reply, or rejects the request.
pub fn clients(socket: &Path, brick: &str) -> io::Result<Vec<ClientStatus>> {
    let output = status(socket, brick, STATUS_CLIENTS)?;
    let output = Dict::deserialize(&output).map_err(protocol_error)?;
    let count = output.number("clientcount").unwrap_or_default();
    let client = |number: i64| {
        let value = |what: &str| output.number(format!("client{number}.{what}")).unwrap_or_default();
        let address = output.text(format!("client{number}.hostname")).unwrap_or_default();
        ClientStatus {
            address: String::from_utf8_lossy(address).into_owned(),
            bytes_read: value("bytesread") as u64,
            bytes_written: value("byteswrite") as u64,
            op_version: value("opversion") as u32,
        }
    };
    Ok((0..count.min(output.pairs.len() as i64)).map(client).collect())
}

/// Reads an internal table of the brick whose process listens at `socket`.
///
/// # Errors
/// If the brick does not reply, or rejects the request.
pub fn table(socket: &Path, brick: &str, table: BrickTable) -> io::Result<TableValues> {
    let output = status(socket, brick, table as i64)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let pairs = Dict::deserialize(&output).map_err(protocol_error)?.pairs;
    Ok(pairs.iter().map(|(key, value)| (text(key), text(value.as_text().unwrap_or_default()))).collect())
}

fn status(socket: &Path, brick: &str, subject: i64) -> io::Result<Vec<u8>> {
    let input = Dict::from_iter([(&b"cmd"[..], Value::Int(subject)), (b"brick-name", Value::text(brick))]);
    call(socket, Brick::Status, brick, &input)
}

/// Makes Lockstep's shared process at `socket` serve another brick.
///
/// # Errors
/// If the process does not reply, or rejects the request.
pub fn attach(socket: &Path, volfile: &Path, pid_file: &Path) -> io::Result<()> {
    let input = Dict::from_iter([(&b"pidfile"[..], Value::text(pid_file.as_os_str().as_encoded_bytes()))]);
    call(socket, Brick::Attach, &volfile.to_string_lossy(), &input).map(drop)
}

/// Makes the process at `socket`, which serves several bricks, stop serving one. Returns whether it says that this
/// was its last.
///
/// # Errors
/// If the process does not reply, or rejects the request.
pub fn detach(socket: &Path, brick: &str) -> io::Result<bool> {
    let output = call(socket, Brick::Terminate, brick, &Dict::default())?;
    Ok(Dict::deserialize(&output).is_ok_and(|output| output.number("bricks-left") == Some(0)))
}

/// Tells the shared self-heal daemon at `socket` to connect to the volumes that have these names, and to no others.
/// It heals those that are paired with `true`.
///
/// # Errors
/// If the daemon does not reply, or rejects the request.
pub fn assign_volumes(host: &dyn Host, socket: &Path, volumes: &BTreeMap<String, bool>) -> io::Result<()> {
    let pairs = volumes.iter().map(|(name, is_healed)| (name.as_bytes(), Value::Int(i64::from(*is_healed))));
    host.call(socket, Brick::SvcAttach, "", &Dict::from_iter(pairs)).map(drop)
}

/// Makes the Lockstep brick at `socket` clear the `locks` of an inode. Returns its summary.
///
/// # Errors
/// If the brick does not reply, or rejects the request.
pub fn clear_locks(socket: &Path, brick: &BrickSpec, gfid: uuid::Uuid, locks: &str) -> io::Result<String> {
    let pairs = [("gfid", gfid.to_string()), ("locks", locks.to_owned()), ("name", format!("{brick}/"))];
    let input = Dict::from_iter(pairs.map(|(key, value)| (key.as_bytes(), Value::text(value))));
    let output = call(socket, Brick::XlatorOp, &brick.path, &input)?;
    let output = Dict::deserialize(&output).map_err(protocol_error)?;
    Ok(String::from_utf8_lossy(output.text("lk-summary").unwrap_or_default()).into_owned())
}

/// Asks the Lockstep brick at `socket` about its scrubbing, with the names of up to `names_max` damaged files. It first
/// `starts` a scrub if asked to.
///
/// # Errors
/// If the brick does not reply, or rejects the request.
pub fn scrub(socket: &Path, brick: &str, starts: bool, names_max: u32) -> io::Result<ScrubReport> {
    let pairs = [(&b"starts"[..], Value::Int(starts.into())), (b"names", Value::Int(names_max.into()))];
    let output = call(socket, Brick::NodeBitrot, brick, &Dict::from_iter(pairs))?;
    let output = Dict::deserialize(&output).map_err(protocol_error)?;
    Ok(serde_json::from_slice(output.get("report").and_then(Value::as_bytes).unwrap_or_default())?)
}

/// Executes a step of a snapshot on the Lockstep brick at `socket`.
///
/// # Errors
/// If the brick does not reply, or rejects the request.
pub fn snapshot(
    host: &dyn Host,
    socket: &Path,
    brick: &str,
    request: &BrickRequest,
) -> io::Result<BrickReply> {
    let input =
        Dict::from_iter([(snapshot::KEY.as_bytes(), Value::Binary(serde_json::to_vec(request)?.into()))]);
    let output = host.call(socket, Brick::Barrier, brick, &input)?;
    let output = Dict::deserialize(&output).map_err(protocol_error)?;
    Ok(serde_json::from_slice(output.get(snapshot::KEY).and_then(Value::as_bytes).unwrap_or_default())?)
}

/// Queries the statistics of the brick whose process listens at `socket`.
///
/// # Errors
/// If the brick does not reply, or rejects the request.
pub fn statistics(socket: &Path, spec: BrickSpec, query: &StatisticsQuery) -> io::Result<BrickStatistics> {
    let input = match query {
        StatisticsQuery::Periods { what, is_peek } => {
            vec![("info-op", Value::Int(*what as i64)), ("peek", Value::Int(i64::from(*is_peek)))]
        }
        StatisticsQuery::Busiest { with: 0, .. } => vec![("clear-stats", Value::Int(1))],
        StatisticsQuery::Busiest { with, files_max, blocks } => {
            let mut pairs =
                vec![("top-op", Value::Int((*with).into())), ("list-cnt", Value::Int((*files_max).into()))];
            if let Some((size, count)) = *blocks {
                pairs.push(("blk-size", Value::Uint(size.into())));
                pairs.push(("blk-cnt", Value::Uint(count.into())));
            }
            pairs
        }
    };
    let input = Dict::from_iter(input.into_iter().map(|(key, value)| (key.as_bytes(), value)));
    let output = call(socket, Brick::XlatorInfo, &spec.path, &input)?;
    let output = Dict::deserialize(&output).map_err(protocol_error)?;
    let text = |key: String| output.text(key).map(|text| String::from_utf8_lossy(text).into_owned());
    let count = |key: String| output.number(key).map(|count| count as u64);
    let open_files =
        || Some((count("current-open".into())?, count("max-open".into())?, text("max-openfd-time".into())?));
    let time = |what: &str, n: i32| output.number(format!("time-{what}-{n}")).unwrap_or_default();
    let busiest = (1..).map_while(|n| {
        let value = count(format!("value-{n}"))?;
        let path = text(format!("filename-{n}"))?;
        Some(TopFile { value, path, at: (time("sec", n), time("usec", n)) })
    });
    let fraction = |key: &str| output.get(key).and_then(Value::as_float);
    Ok(BrickStatistics {
        brick: spec,
        is_cleared: output.contains("stats-cleared"),
        periods: Period::all(&output),
        open_files: open_files(),
        busiest: busiest.collect(),
        speed: fraction("throughput").zip(fraction("time")),
    })
}

/// Sends one of glusterd's management requests (a "brick op") to the brick or self-heal daemon at `socket`,
/// and returns its output, a serialized dictionary.
pub fn call(socket: &Path, operation: Brick, name: &str, input: &Dict<'_>) -> io::Result<Vec<u8>> {
    let request = BrickOp {
        name: name.as_bytes().into(),
        operation: operation as i32,
        input: input.serialize().into(),
        dict: (&b""[..]).into(),
    };
    let mut arguments = Vec::new();
    request.write(&mut arguments);
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let (number, version) = program::BRICK;
    let answer = client::call(&mut stream, 1, (number, version, operation as u32), &arguments)?;
    let reply = BrickOpReply::read(&mut Reader::new(&answer)).map_err(protocol_error)?;
    if reply.result != 0 {
        return Err(io::Error::other(format!(
            "the process rejected the request: {}",
            String::from_utf8_lossy(&reply.error)
        )));
    }
    Ok(reply.output.into_owned())
}
