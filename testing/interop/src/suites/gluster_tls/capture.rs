//! Captures the frames on the links of this suite's own network namespace, and searches them for secrets.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{GlusterFs, Lockstep};
use rustix::io::Errno;
use rustix::net::sockopt::{self, Timeout};
use rustix::net::{AddressFamily, RecvFlags, SocketType, eth};

use super::site::{Host, Site, Trust};

/// The line that is written to the volume.
const PLANTED: &str = "a-line-that-only-the-volume-has";

/// Runs `work`, and returns all frames that crossed a link meanwhile.
fn capture(work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Vec<u8>> {
    let socket = rustix::net::socket(AddressFamily::PACKET, SocketType::RAW, Some(eth::ALL))?;
    sockopt::set_socket_recv_buffer_size_force(&socket, 64 << 20)?;
    sockopt::set_socket_timeout(&socket, Timeout::Recv, Some(Duration::from_millis(100)))?;
    let is_done = AtomicBool::new(false);
    let read = || {
        let mut frames = Vec::new();
        let mut frame = vec![0; 1 << 17];
        loop {
            match rustix::net::recv(&socket, &mut frame[..], RecvFlags::empty()) {
                Ok((length, _)) => frames.extend_from_slice(&frame[..length]),
                Err(Errno::AGAIN) if is_done.load(Ordering::Acquire) => return Ok(frames),
                Err(Errno::AGAIN | Errno::INTR) => {}
                Err(error) => return Err(error),
            }
        }
    };
    std::thread::scope(|scope| {
        let reader = scope.spawn(read);
        let worked = work();
        is_done.store(true, Ordering::Release);
        let frames = reader.join().expect("no panic");
        worked.and(frames.context("the capture"))
    })
}

/// Builds a pool, writes and reads a file, and returns the names of the secrets that crossed the network.
fn visible_secrets(has_tls: bool) -> anyhow::Result<Vec<&'static str>> {
    let mut secrets: Vec<(&str, Vec<u8>)> = vec![("file data", PLANTED.into())];
    let frames = capture(|| {
        let site = Site::start(&[Lockstep; 2], Trust::SelfSigned)?;
        if has_tls {
            site.secure_management()?;
            site.serve_replicas()?;
        } else {
            site.serve_replicas_with("")?;
        }
        [Lockstep, GlusterFs].into_iter().try_for_each(|client| site.mount(client))?;
        site.run(Host::Client, &format!("echo {PLANTED} >/mnt/lockstep/f; grep {PLANTED} /mnt/glusterfs/f"))?;
        site.wait_until_healed()?;
        let other = Host::Server(1);
        let password = site.run(other, "sed -n s/^password=//p /var/lib/glusterd/vols/v/info")?;
        secrets.push(("volume password", password.trim().into()));
        // An invitation has the secret as a JSON array of numbers.
        let numbers = site.run(other, "od -An -v -tu1 /var/lib/glusterd/lockstep/secret")?;
        secrets.push(("pool secret", numbers.split_whitespace().collect::<Vec<&str>>().join(",").into()));
        Ok(())
    })?;
    secrets.retain(|(_, secret)| frames.windows(secret.len()).any(|window| window == secret));
    let names: Vec<&str> = secrets.into_iter().map(|(name, _)| name).collect();
    println!(
        "    TLS {}: {} bytes captured, in which are {names:?}",
        if has_tls { "on" } else { "off" },
        frames.len()
    );
    Ok(names)
}

/// The run without TLS shows that the capture would find each secret.
pub fn finds_secrets_only_without_tls() -> anyhow::Result<()> {
    ensure!(visible_secrets(false)?.len() == 3, "the capture misses a secret even without TLS");
    ensure!(visible_secrets(true)?.is_empty(), "a secret has crossed the network in the clear");
    Ok(())
}
