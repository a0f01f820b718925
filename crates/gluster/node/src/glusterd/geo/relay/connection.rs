//! Serves one connection to a volume's relay.

use std::io::{self, BufReader, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use anyhow::{Context, ensure};
use gluster_connections::tunnel::{HEARTBEAT_INTERVAL, connect_brick};
use gluster_format::volfile::{self, Volume as Translator};
use gluster_rpc::TlsConfig;

use super::protocol::{self, REQUEST_BYTES_MAX, Reply, Request};
use super::{Relays, calls};
use crate::glusterd::geo::{BUFFER_BYTES, RELAY_PROTOCOL};

const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A primary that is silent for this long is given up. sshd keeps the connections of a lost site for hours, and their
/// locks would block the clients after a failover.
const SILENCE_MAX: Duration = HEARTBEAT_INTERVAL.saturating_mul(5);

/// The most plaintext that one TLS record holds.
const TLS_RECORD_BYTES: usize = 16 << 10;

pub struct Connection {
    pub stream: UnixStream,
    pub volume: String,
    /// The caller may act as a server of the pool on this volume. Other callers get only what any user of this
    /// server can reach without the relay.
    pub is_admitted: bool,
}

impl Connection {
    pub fn serve(mut self, relays: &Relays) -> io::Result<()> {
        self.stream.set_read_timeout(Some(FIRST_REQUEST_TIMEOUT))?;
        loop {
            let request = protocol::receive(&mut self.stream, REQUEST_BYTES_MAX)?;
            self.stream.set_read_timeout(None)?;
            match request {
                Request::Volfile => self.reply(relays, self.volfile(relays))?,
                Request::Brick { translator } => {
                    return match self.connect(relays, &translator) {
                        Ok((brick, path)) => {
                            self.reply(relays, Ok(String::new()))?;
                            self.carry(brick, &path)
                        }
                        Err(error) => self.reply(relays, Err(error)),
                    };
                }
            }
        }
    }

    fn reply(&self, relays: &Relays, outcome: anyhow::Result<String>) -> io::Result<()> {
        let pool = relays.local.pool();
        let is_in_charge = relays.consensus.is_member() && !pool.is_handed_back;
        let reply = Reply {
            outcome: outcome.map_err(|error| format!("{error:#}")),
            is_pool_wide: is_in_charge && pool.protocol() >= RELAY_PROTOCOL,
        };
        protocol::send(&mut &self.stream, &reply)
    }

    fn volfile(&self, relays: &Relays) -> anyhow::Result<String> {
        let volume = &self.volume;
        let text = relays.volfiles.client_volfile(&relays.local.pool(), volume, self.is_admitted);
        let text = text.with_context(|| format!("there is no volume {volume}"))?;
        if !self.is_admitted {
            let is_open = relays.local.settings.tls.config().is_none()
                && !volfile::parse(&text)?.iter().any(needs_privileges);
            ensure!(
                is_open,
                "{volume} requires TLS or a privileged port, and root has not admitted this account to it"
            );
        }
        Ok(text)
    }

    /// Returns the connection to the translator's brick, and the brick's directory.
    fn connect(&self, relays: &Relays, name: &str) -> anyhow::Result<(tls::Stream, String)> {
        let translators = volfile::parse(&self.volfile(relays)?)?;
        let brick = translators.iter().find(|it| it.name == name && it.kind == "protocol/client");
        let brick = brick.with_context(|| format!("{} no longer has this brick", self.volume))?;
        let stream = connect_brick(brick, TlsConfig::if_enabled(&brick.options).as_ref())?;
        Ok((stream, brick.get("remote-subvolume").unwrap_or_default().to_owned()))
    }

    /// Carries calls and replies until either end closes or the primary falls silent. The primary's pings find a brick
    /// that hangs.
    fn carry(&self, brick: tls::Stream, path: &str) -> io::Result<()> {
        let (encryptor, replies) = brick.split()?;
        let socket = replies.socket().try_clone()?;
        socket.set_read_timeout(None)?;
        socket.set_write_timeout(None)?;
        self.stream.set_read_timeout(Some(SILENCE_MAX))?;
        let mut primary = self.stream.try_clone()?;
        threads::spawn_named("geo-relay", move || {
            let mut replies = BufReader::with_capacity(BUFFER_BYTES, replies);
            // The primary reports the end of a connection, whatever its cause.
            let _ = io::copy(&mut replies, &mut primary);
            let _ = primary.shutdown(Shutdown::Both);
            let _ = replies.get_ref().socket().shutdown(Shutdown::Both);
        })?;
        let mut brick = BrickWriter { encryptor, socket };
        let outcome =
            calls::pass(&mut BufReader::with_capacity(BUFFER_BYTES, &self.stream), &mut brick, path);
        let _ = brick.socket.shutdown(Shutdown::Both);
        let _ = self.stream.shutdown(Shutdown::Both);
        outcome
    }
}

/// Whether a client of this translator needs the server's certificate, or a port that only root can bind.
fn needs_privileges(translator: &Translator) -> bool {
    TlsConfig::if_enabled(&translator.options).is_some()
        || translator.get("client-bind-insecure").and_then(volfile::boolean) == Some(false)
}

/// The sending half of a connection to a brick.
struct BrickWriter {
    encryptor: tls::Encryptor,
    socket: TcpStream,
}

impl Write for BrickWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length =
            if self.encryptor.is_encrypting() { bytes.len().min(TLS_RECORD_BYTES) } else { bytes.len() };
        self.socket.write_all(&self.encryptor.encrypt(&bytes[..length])?)?;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
