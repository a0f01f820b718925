//! Management requests from `glusterd` (`GD_BRICK_PROGRAM`), accepted only on the brick's Unix socket.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::SystemTime;

use gluster_brick::TopOp;
use gluster_format::dict::{Dict, Value};
use gluster_format::management::{
    BrickOp, BrickOpReply, InfoOp, STATUS_CALLS, STATUS_CLIENTS, STATUS_FDS, STATUS_INODES, STATUS_MEMORY,
};
use gluster_format::program::Brick;
use gluster_format::rpc::AcceptError;
use gluster_format::snapshot;
use gluster_format::xdr::{Reader, Xdr};
use jiff::Timestamp;
use rustix::io::Errno;

use super::{BrickService, encode, scrubbing, status, throughput};
use gluster_rpc::Outcome;

#[derive(Debug, thiserror::Error)]
enum BrickOpError {
    #[error("this process does not serve that brick")]
    UnknownBrick,
    #[error("the brick is offline")]
    Offline,
    #[error("a brick reports only its clients, memory, inodes, open files and pending calls")]
    UnsupportedStatus,
    #[error("unknown top operation")]
    UnknownTopOp,
    #[error("cannot write the file for the throughput test")]
    ThroughputTest,
    #[error("Invalid argument")]
    InvalidLocks,
    #[error("bitrot detection is off")]
    NoBitrot,
    #[error("Lockstep's bricks take snapshots only for Lockstep's glusterd")]
    ForeignBarrier,
    #[error("{0:#}")]
    Attach(anyhow::Error),
}

impl BrickOpError {
    const fn errno(&self) -> Errno {
        match self {
            Self::UnknownBrick | Self::Offline => Errno::NOENT,
            Self::UnsupportedStatus | Self::ForeignBarrier => Errno::OPNOTSUPP,
            Self::UnknownTopOp | Self::InvalidLocks | Self::NoBitrot | Self::Attach(_) => Errno::INVAL,
            Self::ThroughputTest => Errno::IO,
        }
    }
}

impl BrickService {
    /// Handles a brick op: attaches or detaches a brick, clears locks, or reports its status or its statistics.
    pub(super) fn serve_brick_op(&self, procedure: u32, mut from: Reader<'_>) -> Outcome {
        let Some(
            operation @ (Brick::Attach
            | Brick::Terminate
            | Brick::XlatorInfo
            | Brick::XlatorOp
            | Brick::NodeBitrot
            | Brick::Barrier
            | Brick::Status),
        ) = Brick::of(procedure)
        else {
            return Outcome::Rejected(AcceptError::Procedure);
        };
        let request = match BrickOp::read(&mut from) {
            Ok(request) => request,
            Err(error) => return Outcome::ProtocolViolation(error.to_string()),
        };
        let input = Dict::deserialize(&request.input).unwrap_or_default();
        // GlusterFS's `glusterd` names the brick of a status request only in the dictionary.
        let name: &[u8] = if request.name.is_empty() {
            input.text("brick-name").unwrap_or_default()
        } else {
            &request.name
        };
        let number = self.bricks.find(name);
        let outcome = match (number, operation) {
            // This request names a volfile instead of a brick.
            (_, Brick::Attach) => {
                let path = |bytes| Path::new(OsStr::from_bytes(bytes));
                let attached = self.attach(path(name), input.text("pidfile").map(path));
                attached.map(|()| Dict::default()).map_err(BrickOpError::Attach)
            }
            (None, _) => Err(BrickOpError::UnknownBrick),
            (Some(number), Brick::Terminate) => {
                self.detach(number);
                let left = self.bricks.served().count() as i64;
                Ok(Dict::from_iter([(&b"bricks-left"[..], Value::Int(left))]))
            }
            (Some(number), _) => match (input.number("cmd"), self.bricks[number].brick()) {
                (_, None) => Err(BrickOpError::Offline),
                (_, Some(brick)) if operation == Brick::XlatorInfo => statistics(&brick, &input),
                (_, Some(brick)) if operation == Brick::XlatorOp => self.clear_locks(&brick, &input),
                (_, Some(brick)) if operation == Brick::NodeBitrot => scrub(&brick, &input),
                (_, Some(brick)) if operation == Brick::Barrier => {
                    let step = input.get(snapshot::KEY).and_then(Value::as_bytes).unwrap_or_default();
                    serde_json::from_slice(step).map_err(|_| BrickOpError::ForeignBarrier).map(|step| {
                        let reply = serde_json::to_vec(&self.snapshot_step(number, &brick, step));
                        Dict::from_iter([(
                            snapshot::KEY.as_bytes(),
                            Value::Binary(reply.unwrap_or_default().into()),
                        )])
                    })
                }
                (Some(what), _) if what & STATUS_CLIENTS != 0 => Ok(self.clients(number)),
                (Some(what), _) if what & STATUS_MEMORY != 0 => Ok(status::memory()),
                (Some(what), Some(brick)) if what & STATUS_INODES != 0 => Ok(status::inodes(&brick)),
                (Some(what), _) if what & STATUS_FDS != 0 => {
                    Ok(status::descriptors(&self.connections_to(number)))
                }
                (Some(what), _) if what & STATUS_CALLS != 0 => {
                    Ok(status::calls(&self.connections_to(number)))
                }
                _ => Err(BrickOpError::UnsupportedStatus),
            },
        };
        let reply = match &outcome {
            Ok(output) => BrickOpReply { output: output.serialize().into(), ..BrickOpReply::default() },
            Err(error) => BrickOpReply {
                result: -1,
                errno: error.errno().raw_os_error(),
                error: error.to_string().into_bytes().into(),
                ..BrickOpReply::default()
            },
        };
        Outcome::Reply(encode(&reply), Vec::new())
    }

    /// Answers `volume clear-locks`. The keys are Lockstep's own: GlusterFS's `glusterd` mounts the volume for it.
    fn clear_locks(
        &self,
        brick: &gluster_brick::Brick,
        input: &Dict<'_>,
    ) -> Result<Dict<'static>, BrickOpError> {
        let text = |key: &str| str::from_utf8(input.text(key)?).ok();
        let clear = || {
            let gfid = uuid::Uuid::try_parse(text("gfid")?).ok()?;
            brick.clear_locks(gfid.as_bytes(), text("locks")?, text("name")?).ok()
        };
        let (summary, unblocked) = clear().ok_or(BrickOpError::InvalidLocks)?;
        self.send_unblocked(unblocked);
        Ok(Dict::from_iter([(&b"lk-summary"[..], Value::text(summary))]))
    }

    /// Lists a brick's clients with the keys of upstream's `server_priv_to_dict`.
    fn clients(&self, number: usize) -> Dict<'static> {
        let mut clients = Dict::default();
        let mut count = 0_i64;
        for connection in self.connections_to(number) {
            let (read, sent) = connection.bytes();
            let address = connection
                .peer
                .map(|peer| std::net::SocketAddr::new(peer.ip().to_canonical(), peer.port()).to_string());
            let op_version = connection.session().op_version.get().copied().unwrap_or_default();
            for (what, value) in [
                ("hostname", Value::text(address.unwrap_or_default())),
                ("bytesread", Value::Uint(read)),
                ("byteswrite", Value::Uint(sent)),
                ("opversion", Value::Int(op_version)),
            ] {
                clients.push(format!("client{count}.{what}").into_bytes(), value);
            }
            count += 1;
        }
        clients.push(&b"clientcount"[..], Value::Int(count));
        clients
    }
}

/// Reports the brick's scrubbing, after starting a scrub if asked to. The keys are Lockstep's own.
fn scrub(brick: &gluster_brick::Brick, input: &Dict<'_>) -> Result<Dict<'static>, BrickOpError> {
    if brick.policy().bitrot.is_some() && input.number("starts") == Some(1) {
        brick.begin_scrub(scrubbing::now());
    }
    let names_max = usize::try_from(input.number("names").unwrap_or(0)).unwrap_or(0);
    let report = brick.scrub_report(names_max).ok_or(BrickOpError::NoBitrot)?;
    Ok(Dict::from_iter([(
        &b"report"[..],
        Value::Binary(serde_json::to_vec(&report).unwrap_or_default().into()),
    )]))
}

/// Answers `volume profile` and `volume top` with the keys of upstream's io-stats.
fn statistics(brick: &gluster_brick::Brick, input: &Dict<'_>) -> Result<Dict<'static>, BrickOpError> {
    let is_cleared = || Dict::from_iter([(&b"stats-cleared"[..], Value::Int(1))]);
    let is_set = |key: &str| input.number(key).is_some_and(|number| number != 0);
    if is_set("clear-stats") {
        brick.clear_top();
        return Ok(is_cleared());
    }
    let mut output = Dict::default();
    if let Some(number) = input.number("top-op") {
        let ranking = TopOp::from_number(number).ok_or(BrickOpError::UnknownTopOp)?;
        if let (TopOp::ReadSpeed | TopOp::WriteSpeed, Some(size), Some(count)) =
            (ranking, input.number("blk-size"), input.number("blk-cnt"))
        {
            let speed = throughput::measure(brick.root_path(), size, count, ranking == TopOp::ReadSpeed);
            let speed = speed.map_err(|_| BrickOpError::ThroughputTest)?;
            output.push(&b"throughput"[..], Value::Double(speed.megabytes_per_second));
            output.push(&b"time"[..], Value::Double(speed.microseconds));
        }
        if ranking == TopOp::Open {
            let open = brick.open_files();
            let most_at = Timestamp::try_from(open.peak_at).unwrap_or_default();
            let most_at = match open.peak {
                0 => "N/A".to_owned(),
                _ => most_at.strftime("%F %T.%6f +0000").to_string(),
            };
            output.push(&b"current-open"[..], Value::Uint(open.current));
            output.push(&b"max-open"[..], Value::Uint(open.peak));
            output.push(&b"max-openfd-time"[..], Value::text(most_at));
        }
        output.push(&b"top-op"[..], Value::Int(number));
        let files_max = usize::try_from(input.number("list-cnt").unwrap_or(0)).unwrap_or(0);
        let files = brick.top_files(ranking, files_max);
        output.push(&b"members"[..], Value::Int(files.len() as i64));
        for (rank, (score, path)) in (1..).zip(files) {
            output.push(format!("filename-{rank}").into_bytes(), Value::text(path));
            output.push(format!("value-{rank}").into_bytes(), Value::Uint(score.value));
            let at = score.at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            output.push(format!("time-sec-{rank}").into_bytes(), Value::Int(at.as_secs() as i64));
            output.push(format!("time-usec-{rank}").into_bytes(), Value::Int(at.subsec_micros().into()));
        }
        return Ok(output);
    }
    let what = InfoOp::of(input.number("info-op"));
    output.push(&b"info-op"[..], Value::Int(what as i64));
    if what == InfoOp::Clear {
        brick.clear_profile();
        output.push(&b"stats-cleared"[..], Value::Int(1));
        return Ok(output);
    }
    let [cumulative, interval] = brick.profile(what != InfoOp::Cumulative && !is_set("peek"));
    if what != InfoOp::Incremental {
        cumulative.write(&mut output);
    }
    if what != InfoOp::Cumulative {
        interval.write(&mut output);
    }
    Ok(output)
}
