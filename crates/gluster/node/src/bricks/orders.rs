//! Management requests from `glusterd` (`GD_BRICK_PROGRAM`), accepted only on the brick's Unix socket.

use std::time::SystemTime;

use gluster_brick::Busy;
use gluster_format::dict::{Dict, Value};
use gluster_format::management::{BrickOp, BrickOpReply, InfoOp, STATUS_CLIENTS};
use gluster_format::program::Brick;
use gluster_format::rpc::Unserved;
use gluster_format::xdr::{Reader, Xdr};
use jiff::Timestamp;
use rustix::io::Errno;

use super::{Bricks, speed, written};
use gluster_rpc::Outcome;

impl Bricks {
    /// Handles a brick op: detaches a brick, or reports its clients or its statistics.
    pub(super) fn obey(&self, procedure: u32, mut from: Reader<'_>) -> Outcome {
        let Some(operation @ (Brick::Terminate | Brick::XlatorInfo | Brick::Status)) = Brick::of(procedure)
        else {
            return Outcome::Unserved(Unserved::Procedure);
        };
        let request = match BrickOp::read(&mut from) {
            Ok(request) => request,
            Err(error) => return Outcome::Hostile(error.to_string()),
        };
        let number = self.bricks.iter().position(|entry| entry.served.name.as_bytes() == &*request.name);
        let outcome = match (number, operation) {
            (None, _) => Err((Errno::NOENT, "this process does not serve that brick")),
            (Some(number), Brick::Terminate) => {
                self.give_up(number);
                Ok(Dict::default())
            }
            (Some(number), _) => {
                let wishes = Dict::deserialize(&request.input).unwrap_or_default();
                match (wishes.number("cmd"), self.bricks[number].brick()) {
                    (_, None) => Err((Errno::NOENT, "the brick is offline")),
                    (_, Some(brick)) if operation == Brick::XlatorInfo => statistics(&brick, &wishes),
                    (Some(what), _) if what & STATUS_CLIENTS != 0 => Ok(self.clients(number)),
                    _ => Err((Errno::OPNOTSUPP, "only the status of clients is supported")),
                }
            }
        };
        let reply = match &outcome {
            Ok(output) => BrickOpReply { output: output.serialize().into(), ..BrickOpReply::default() },
            Err((errno, error)) => BrickOpReply {
                result: -1,
                errno: errno.raw_os_error(),
                error: error.as_bytes().into(),
                ..BrickOpReply::default()
            },
        };
        Outcome::Reply(written(&reply), Vec::new())
    }

    /// Lists a brick's clients with the keys of upstream's `server_priv_to_dict`.
    fn clients(&self, number: usize) -> Dict<'static> {
        let mut clients = Dict::default();
        let mut count = 0_i64;
        for connection in self.users(number) {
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

/// Answers `volume profile` and `volume top` with the keys of upstream's io-stats.
fn statistics(
    brick: &gluster_brick::Brick,
    wishes: &Dict<'_>,
) -> Result<Dict<'static>, (Errno, &'static str)> {
    let is_cleared = || Dict::from_iter([(&b"stats-cleared"[..], Value::Int(1))]);
    let is_so = |key: &str| wishes.number(key).is_some_and(|number| number != 0);
    if is_so("clear-stats") {
        brick.forget_busiest();
        return Ok(is_cleared());
    }
    let mut told = Dict::default();
    if let Some(number) = wishes.number("top-op") {
        let with = Busy::of(number).ok_or((Errno::INVAL, "unknown top operation"))?;
        if let (Busy::ReadSpeed | Busy::WriteSpeed, Some(size), Some(count)) =
            (with, wishes.number("blk-size"), wishes.number("blk-cnt"))
        {
            let speed = speed::measure(brick.folder(), size, count, with == Busy::ReadSpeed);
            let speed = speed.map_err(|_| (Errno::IO, "cannot write the file for the throughput test"))?;
            told.push(&b"throughput"[..], Value::Double(speed.megabytes_a_second));
            told.push(&b"time"[..], Value::Double(speed.microseconds));
        }
        if with == Busy::Open {
            let open = brick.open_files();
            let most_at = Timestamp::try_from(open.most_at).unwrap_or_default();
            let most_at = match open.most {
                0 => "N/A".to_owned(),
                _ => most_at.strftime("%F %T.%6f +0000").to_string(),
            };
            told.push(&b"current-open"[..], Value::Uint(open.now));
            told.push(&b"max-open"[..], Value::Uint(open.most));
            told.push(&b"max-openfd-time"[..], Value::text(most_at));
        }
        told.push(&b"top-op"[..], Value::Int(number));
        let files_max = usize::try_from(wishes.number("list-cnt").unwrap_or(0)).unwrap_or(0);
        let files = brick.busiest(with, files_max);
        told.push(&b"members"[..], Value::Int(files.len() as i64));
        for (place, (busy, path)) in (1..).zip(files) {
            told.push(format!("filename-{place}").into_bytes(), Value::text(path));
            told.push(format!("value-{place}").into_bytes(), Value::Uint(busy.value));
            let at = busy.at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            told.push(format!("time-sec-{place}").into_bytes(), Value::Int(at.as_secs() as i64));
            told.push(format!("time-usec-{place}").into_bytes(), Value::Int(at.subsec_micros().into()));
        }
        return Ok(told);
    }
    let what = InfoOp::of(wishes.number("info-op"));
    told.push(&b"info-op"[..], Value::Int(what as i64));
    if what == InfoOp::Clear {
        brick.forget_periods();
        told.push(&b"stats-cleared"[..], Value::Int(1));
        return Ok(told);
    }
    let [whole, interval] = brick.periods(what != InfoOp::Cumulative && !is_so("peek"));
    if what != InfoOp::Incremental {
        whole.write(&mut told);
    }
    if what != InfoOp::Cumulative {
        interval.write(&mut told);
    }
    Ok(told)
}
