//! The secondary's end of a session: for each volume, a Unix socket that leads to its volfile and its bricks.
//!
//! A primary reaches the socket through sshd. The relay connects to the bricks with this server's certificate, so the
//! two sites need no common authority. With a socket for each volume, sshd can confine a key to its volumes.

mod calls;
mod connection;
pub mod protocol;

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::accounts;
use crate::glusterd::consensus::Consensus;
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::settings::Settings;
use crate::glusterd::volfiles::Volfiles;
use connection::Connection;

/// The longest time for which a new volume has no socket.
const POLL_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 200_000_000 };

/// The pause after a failure that may repeat at once, such as a lack of descriptors.
const FAILURE_DELAY: Duration = Duration::from_millis(200);

/// A session has one connection for each brick. Any local user can connect, so those that are not admitted have a
/// limit of their own.
const ADMITTED_CONNECTIONS_MAX: usize = 4096;
const OTHER_CONNECTIONS_MAX: usize = 512;

/// The relays of all volumes on this server.
pub struct Relays {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    volfiles: Arc<Volfiles>,
    /// Each connection holds a reference to one of these two, and so is counted.
    admitted: Arc<()>,
    others: Arc<()>,
}

/// The socket of each volume, or `None` if it cannot be created.
type Listeners = BTreeMap<String, Option<UnixListener>>;

impl Relays {
    pub fn new(local: Arc<LocalServer>, consensus: Arc<Consensus>, volfiles: Arc<Volfiles>) -> Self {
        Self { local, consensus, volfiles, admitted: Arc::default(), others: Arc::default() }
    }

    /// Returns at once if `glusterd` has a run directory of its own, because it may then share the machine with
    /// another one. Otherwise it never returns.
    pub fn serve(self: Arc<Self>) {
        let usual = Settings::default().run;
        if self.local.settings.run != usual && self.local.settings.run != Path::new("/run/gluster") {
            return;
        }
        let mut listeners = Listeners::new();
        loop {
            self.follow_volumes(&mut listeners);
            if let Err(error) = self.accept_waiting(&listeners) {
                tracing::debug!("a relay cannot accept a connection: {error}");
                threads::sleep(FAILURE_DELAY);
            }
        }
    }

    fn follow_volumes(&self, listeners: &mut Listeners) {
        let pool = self.local.pool();
        listeners.retain(|volume, _| {
            let exists = pool.volume(volume).is_ok();
            if !exists {
                let _ = fs::remove_file(protocol::socket_path(volume));
            }
            exists
        });
        for volume in &pool.volumes {
            let earlier = listeners.get(&volume.name);
            if earlier.is_some_and(Option::is_some) {
                continue;
            }
            let path = protocol::socket_path(&volume.name);
            let listener = listen(&path);
            if let (Err(error), None) = (&listener, earlier) {
                tracing::warn!("cannot create the relay of {} at {}: {error}", volume.name, path.display());
            }
            listeners.insert(volume.name.clone(), listener.ok());
        }
    }

    fn accept_waiting(self: &Arc<Self>, listeners: &Listeners) -> io::Result<()> {
        let open: Vec<(&String, &UnixListener)> =
            listeners.iter().filter_map(|(volume, listener)| Some((volume, listener.as_ref()?))).collect();
        let mut events: Vec<PollFd<'_>> =
            open.iter().map(|(_, listener)| PollFd::new(*listener, PollFlags::IN)).collect();
        poll(&mut events, Some(&POLL_TIMEOUT))?;
        for ((volume, listener), event) in open.iter().zip(&events) {
            if !event.revents().is_empty() {
                self.accept(volume, listener)?;
            }
        }
        Ok(())
    }

    fn accept(self: &Arc<Self>, volume: &str, listener: &UnixListener) -> io::Result<()> {
        let (stream, _) = listener.accept()?;
        let uid = rustix::net::sockopt::socket_peercred(&stream)?.uid.as_raw();
        let is_admitted =
            control::is_own_user(uid) || accounts::is_admitted(&self.local.settings, uid, volume);
        let (counter, limit) = if is_admitted {
            (&self.admitted, ADMITTED_CONNECTIONS_MAX)
        } else {
            (&self.others, OTHER_CONNECTIONS_MAX)
        };
        if Arc::strong_count(counter) > limit {
            tracing::debug!("the relays have too many connections to take one of uid {uid}");
            return Ok(());
        }
        let slot = Arc::clone(counter);
        let relays = Arc::clone(self);
        let connection = Connection { stream, volume: volume.to_owned(), is_admitted };
        threads::spawn_named("geo-relay", move || {
            if let Err(error) = connection.serve(&relays) {
                tracing::debug!("a relay's connection of uid {uid} has ended: {error}");
            }
            drop(slot);
        })
    }
}

fn listen(path: &Path) -> io::Result<UnixListener> {
    control::create_socket_directory(Path::new(protocol::SOCKET_DIRECTORY))?;
    let _ = fs::remove_file(path);
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o666))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}
