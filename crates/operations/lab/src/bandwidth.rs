//! The flavor's bandwidth limit on a server's public interface, in both directions.
//!
//! Both limits sit on the fabric's end of the veth pair, where the server cannot change them. A token bucket
//! filter (tbf) shapes traffic to the server. Ingress traffic cannot be shaped, so traffic from the server is
//! redirected through an ifb device with a second tbf.

use std::fmt::Write as _;

use crate::catalog::flavor_of;
use crate::state::{Nic, PUBLIC, Server};

/// The minimum burst size of the token bucket that limits a lab server's bandwidth. It must hold the largest
/// frame that segmentation offload produces.
const BURST_BYTES_MIN: u32 = 65536;

/// The minimum burst size of the token bucket that limits a lab server's bandwidth, as time at the full rate.
/// The kernel's timer may refill buckets only 100 times a second.
const BURST_MS: u32 = 10;

/// The longest time that the bandwidth limiter may queue a frame before it drops it.
const LATENCY_MS: u32 = 50;

/// Returns an interface's limit in megabits per second, or `None` if it is unlimited.
pub fn limit(server: &Server, nic: &Nic) -> Option<u32> {
    (nic.network == PUBLIC && !server.no_limits).then(|| flavor_of(server).public_mbit_per_s)
}

/// Formats the bandwidth limit of a lab server's public interface for `nova show`.
pub fn text(server: &Server) -> String {
    let Some(public) = server.nics.iter().find(|nic| nic.network == PUBLIC) else {
        return "no public interface".to_owned();
    };
    limit(server, public).map_or("no limit".to_owned(), |mbit_per_s| format!("{mbit_per_s} Mb/s"))
}

/// Returns the `ip -batch` commands that create the ifb device `meter`.
pub fn ifb_commands(meter: &str) -> String {
    format!("link add {meter} type ifb\nlink set {meter} up\n")
}

/// Returns the `tc -batch` commands that limit the bandwidth of the interface `port` in both directions. Its
/// incoming traffic is shaped on the ifb device `meter`. The port must already have a clsact qdisc.
pub fn tc_commands(port: &str, meter: &str, mbit_per_s: u32) -> String {
    let bucket = bucket(mbit_per_s);
    let mut rules = format!("qdisc add dev {port} root {bucket}\nqdisc add dev {meter} root {bucket}\n");
    let _ = writeln!(
        rules,
        "filter add dev {port} ingress protocol all u32 match u32 0 0 action mirred egress redirect dev {meter}"
    );
    rules
}

fn bucket(mbit_per_s: u32) -> String {
    let burst_bytes = (mbit_per_s * 1000 / 8 * BURST_MS).max(BURST_BYTES_MIN);
    format!("tbf rate {mbit_per_s}mbit burst {burst_bytes}b latency {LATENCY_MS}ms")
}

#[cfg(test)]
mod tests {
    use super::bucket;

    #[test]
    fn the_burst_covers_one_timer_tick() {
        assert_eq!(bucket(20), "tbf rate 20mbit burst 65536b latency 50ms");
        assert_eq!(bucket(300), "tbf rate 300mbit burst 375000b latency 50ms");
    }
}
