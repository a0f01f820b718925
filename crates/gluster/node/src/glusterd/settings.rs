//! What `glusterd` is told: /etc/glusterfs/glusterd.vol and `--xlator-option`, as 10.3's.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use gluster_engine::findings::Finding;
use gluster_engine::pool::{Brick, Volume};
use gluster_engine::store::File;
use gluster_format::volfile;
use xxhash_rust::xxh64::xxh64;

use super::names;

/// Where things are, and where to listen.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `working-directory`: what is kept.
    pub directory: PathBuf,
    /// `run-directory`: pid files and sockets.
    pub run: PathBuf,
    /// `logging-directory`.
    pub logs: PathBuf,
    /// `glusterd-sockfile`: for programs of GlusterFS on this server. The control socket is beside it.
    pub socket: PathBuf,
    /// `transport.socket.bind-address`; everywhere, if it is not given.
    pub bind: Option<IpAddr>,
    /// `transport.socket.listen-port`.
    pub port: u16,
    /// `base-port` and `max-port`: where bricks listen.
    pub brick_ports: (u16, u16),
    /// The options that Lockstep does not serve.
    pub findings: Vec<Finding>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            directory: "/var/lib/glusterd".into(),
            run: "/var/run/gluster".into(),
            logs: "/var/log/glusterfs".into(),
            socket: gluster_format::management::GLUSTERD_SOCKET.into(),
            bind: None,
            port: 24007,
            brick_ports: (49152, 60999),
            findings: Vec::new(),
        }
    }
}

impl Settings {
    /// Those of a file, if it is there, and of `KEY=VALUE` words, which count more.
    ///
    /// # Errors
    /// If one of them cannot be.
    pub fn read(file: &Path, words: &[String]) -> anyhow::Result<Self> {
        let mut settings = Self::default();
        match std::fs::read(file) {
            Ok(bytes) => {
                let text: String = conf::decode(&bytes);
                let volumes = volfile::parse(&text).with_context(|| file.display().to_string())?;
                for (key, value) in volumes.iter().flat_map(|volume| &volume.options) {
                    settings.set(key, value).with_context(|| file.display().to_string())?;
                }
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| file.display().to_string()),
        }
        for word in words {
            let (key, value) = word.split_once('=').with_context(|| format!("{word}: expected KEY=VALUE"))?;
            let key = key.strip_prefix("management.").or_else(|| key.strip_prefix("*.")).unwrap_or(key);
            settings.set(key, value)?;
        }
        Ok(settings)
    }

    fn set(&mut self, key: &str, value: &str) -> anyhow::Result<()> {
        let port = || value.parse().with_context(|| format!("{key}: {value} is no port"));
        match key {
            "working-directory" => self.directory = value.into(),
            "run-directory" => self.run = value.into(),
            "logging-directory" => self.logs = value.into(),
            "glusterd-sockfile" => self.socket = value.into(),
            "transport.socket.listen-port" => self.port = port()?,
            "base-port" => self.brick_ports.0 = port()?,
            "max-port" => self.brick_ports.1 = port()?,
            "transport.socket.bind-address" => {
                let mut found = (value, 0).to_socket_addrs().with_context(|| format!("{key}: {value}"))?;
                self.bind = found.next().map(|address| address.ip());
            }
            _ => self.findings.extend(Finding::of(File::Daemon, key, value)),
        }
        if self.brick_ports.0 > self.brick_ports.1 {
            bail!("base-port {} is beyond max-port {}", self.brick_ports.0, self.brick_ports.1);
        }
        Ok(())
    }

    /// The socket for `gluster`.
    pub fn control_socket(&self) -> PathBuf {
        gluster_engine::admin::control_socket(&self.socket)
    }

    /// This port at the address that is listened at.
    pub fn listen_at(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.bind.unwrap_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED)), port)
    }

    /// Where programs of this server find it.
    pub fn own_host(&self) -> String {
        self.bind.map_or_else(|| "localhost".to_owned(), |address| address.to_string())
    }

    /// Whether an address is this server's. One that was told where to listen may have others beside it on the same machine.
    pub fn is_own(&self, address: IpAddr) -> bool {
        self.bind.map_or_else(|| names::is_own(address), |own| own == address.to_canonical())
    }

    /// Where a volume's files are.
    pub fn volume(&self, name: &str) -> PathBuf {
        self.directory.join("vols").join(name)
    }

    /// The volfile of a brick.
    pub fn brick_volfile(&self, volume: &str, brick: &Brick) -> PathBuf {
        self.volume(volume).join(format!("{}.vol", brick_volfile_id(volume, brick)))
    }

    /// What is known of a brick beside the pool's configuration.
    pub fn brick_store(&self, volume: &str, brick: &Brick) -> PathBuf {
        let name = format!("{}:{}", brick.host, gluster_engine::store::path_in_name(&brick.path));
        self.volume(volume).join("bricks").join(name)
    }

    /// The pid file of a brick.
    pub fn brick_pid(&self, volume: &str, brick: &Brick) -> PathBuf {
        self.run.join("vols").join(volume).join(format!("{}-{}.pid", brick.host, flat(&brick.path)))
    }

    /// Where a brick's process takes orders: a path that is short, however long the brick's is
    /// (`glusterd_set_brick_socket_filepath`).
    pub fn brick_socket(&self, volume: &str, brick: &Brick) -> PathBuf {
        let place =
            self.run.join("vols").join(volume).join(format!("run/{}-{}", brick.host, flat(&brick.path)));
        self.run.join(format!("{:016x}.socket", xxh64(place.as_os_str().as_encoded_bytes(), 0)))
    }

    /// The log of a brick.
    pub fn brick_log(&self, brick: &Brick) -> PathBuf {
        self.logs.join("bricks").join(format!("{}.log", flat(&brick.path)))
    }

    /// Pid file and socket of a volume's self-heal daemon.
    pub fn self_heal(&self, volume: &Volume) -> (PathBuf, PathBuf) {
        let directory = self.run.join("shd").join(&volume.name);
        let name = format!("{}-shd", volume.name);
        (directory.join(format!("{name}.pid")), directory.join(format!("{name}.socket")))
    }
}

/// By which a brick's process asks for its volfile.
pub fn brick_volfile_id(volume: &str, brick: &Brick) -> String {
    format!("{volume}.{}.{}", brick.host, flat(&brick.path))
}

/// A path as a name: without its first slash, and with `-` for the others.
fn flat(path: &str) -> String {
    path.trim_start_matches('/').replace('/', "-")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use gluster_engine::pool::Brick;

    use super::Settings;

    #[test]
    fn a_bricks_socket_is_where_upstream_has_it() {
        let brick = Brick {
            server: uuid::Uuid::nil(),
            host: "vm".into(),
            path: "/run/b1".into(),
            id: "v-client-0".into(),
        };
        let socket = Settings::default().brick_socket("v", &brick);
        assert_eq!(socket, Path::new("/var/run/gluster/3f61754045e032ec.socket"));
    }

    #[test]
    fn options_as_upstreams_tests_give_them() {
        let words = ["management.working-directory=/d/1", "*.transport.socket.bind-address=127.1.1.1"];
        let words = words.map(str::to_owned);
        let settings = Settings::read(Path::new("/nonexistent"), &words).expect("settings");
        assert_eq!(settings.directory, Path::new("/d/1"));
        assert_eq!(settings.listen_at(24007).to_string(), "127.1.1.1:24007");
        assert!(Settings::read(Path::new("/nonexistent"), &["base-port=x".into()]).is_err());
        assert!(Settings::read(Path::new("/nonexistent"), &["max-port=1".into()]).is_err());
    }
}
