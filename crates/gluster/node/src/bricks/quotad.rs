//! A brick's connection to `quotad`, which adds up a directory's usage over all bricks.

use std::io;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use gluster_brick::QuotaReport;
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::quota::{self, AggregatorLookup, AggregatorReply, Usage};
use gluster_format::xdr::{Reader, Xdr};
use gluster_rpc::client::{self, protocol_error};
use rustix::io::Errno;

use super::encode;

/// How long requests wait for an answer, as in upstream. `glusterd` restarts `quotad` when any volume's quota
/// changes, and `quotad` may have to wait out the ping timeout of a dead brick.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Connects on demand, so a volume without limits or shards needs no `quotad`.
pub struct Quotad {
    socket: PathBuf,
    stream: Option<UnixStream>,
    xid: u32,
    /// An outage has outlasted [`OUTAGE_MAX`]. Until it ends, each question is tried only once.
    is_down: bool,
}

impl Quotad {
    pub const fn new(socket: PathBuf) -> Self {
        Self { socket, stream: None, xid: 0, is_down: false }
    }

    /// Asks for a directory's usage in the whole volume, or a file's parents. Fails with ENOTCONN if `quotad` stays unreachable.
    pub fn report(&mut self, volume: &str, gfid: &Gfid) -> Result<QuotaReport, Errno> {
        let started = Instant::now();
        loop {
            let error = match self.lookup(volume, gfid) {
                Ok(Err(Errno::NOTCONN)) => io::Error::other("it cannot reach the bricks"),
                Ok(answer) => {
                    self.is_down = false;
                    return answer;
                }
                Err(error) => error,
            };
            if self.is_down {
                return Err(Errno::NOTCONN);
            }
            if started.elapsed() >= OUTAGE_MAX {
                let socket = self.socket.display();
                tracing::warn!("quotad at {socket} does not answer, so writes below a limit fail: {error}");
                self.is_down = true;
                return Err(Errno::NOTCONN);
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Makes one call. The connection is kept only if the call was answered.
    fn lookup(&mut self, volume: &str, gfid: &Gfid) -> io::Result<Result<QuotaReport, Errno>> {
        let mut stream = self.stream.take().map_or_else(|| UnixStream::connect(&self.socket), Ok)?;
        stream.set_read_timeout(Some(OUTAGE_MAX))?;
        stream.set_write_timeout(Some(OUTAGE_MAX))?;
        let xdata = Dict::from_iter([
            (quota::VOLUME_KEY.as_bytes(), Value::text(volume)),
            (quota::SIZE.as_bytes(), Value::Int(1)),
            (quota::PARENTS.as_bytes(), Value::Int(1)),
        ]);
        let request = AggregatorLookup { gfid: *gfid, xdata: xdata.serialize().into(), ..Default::default() };
        self.xid = self.xid.wrapping_add(1);
        let procedure = (quota::AGGREGATOR.0, quota::AGGREGATOR.1, quota::AGGREGATOR_LOOKUP);
        let results = client::call(&mut stream, self.xid, procedure, &encode(&request))?;
        let reply = AggregatorReply::read(&mut Reader::new(&results)).map_err(protocol_error)?;
        self.stream = Some(stream);
        if reply.result < 0 {
            let is_errno = (1..4096).contains(&reply.errno);
            return Ok(Err(if is_errno { Errno::from_raw_os_error(reply.errno) } else { Errno::IO }));
        }
        if reply.xdata.is_empty() {
            return Ok(Ok(QuotaReport::default()));
        }
        let xdata = Dict::deserialize(&reply.xdata).map_err(protocol_error)?;
        // A directory has no size until the crawl reaches it.
        let size = xdata.get(quota::SIZE).and_then(Value::as_bytes);
        let usage = size.map_or(Ok(Usage::default()), Usage::decode).map_err(protocol_error)?;
        let parents = xdata.get(quota::PARENTS).and_then(Value::as_bytes).map(quota::decode_parents);
        Ok(Ok(QuotaReport { usage, parents: parents.unwrap_or_default() }))
    }
}
