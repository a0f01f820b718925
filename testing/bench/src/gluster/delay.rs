//! Delays the client's link with the lab's relay, because not every kernel has netem.

use ::lab::link_emulation::LinkConfig;
use ::lab::link_emulation::quality::LinkQuality;
use ::lab::link_emulation::relay::RelayThread;
use anyhow::Context;
use fixtures::container_pool::Pool;

pub struct Delay {
    relay: RelayThread,
    each_way: LinkQuality,
}

impl Delay {
    pub fn new(round_trip_us: u32) -> anyhow::Result<Self> {
        let each_way = LinkQuality { delay_ms: f64::from(round_trip_us) / 2000.0, ..LinkQuality::default() };
        Ok(Self { relay: RelayThread::start(None)?, each_way })
    }

    /// Delays this pool's client instead of the previous one's. Returns the resulting round trip in milliseconds.
    pub fn apply(&self, pool: &Pool) -> anyhow::Result<f64> {
        let [port, end] = pool.open_client_link()?;
        let link = LinkConfig { port, end, seed: 0, inbound: self.each_way, outbound: self.each_way };
        self.relay.configure(vec![link]).map_err(anyhow::Error::msg)?;
        let mean =
            pool.run_at_client("ping -qc 100 -i 0.002 gluster-00-clients | grep ^rtt | cut -d / -f 5")?;
        mean.trim().parse().context("ping's mean round trip")
    }
}
