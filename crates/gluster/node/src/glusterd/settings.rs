//! The settings of `glusterd`, from /etc/glusterfs/glusterd.vol and `--xlator-option`, as in GlusterFS 10.3.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use gluster_api::{Brick, Volume};
use gluster_conf::findings::Finding;
use gluster_conf::store::FileKind;
use gluster_format::volfile;
use xxhash_rust::xxh64::xxh64;

use super::management_tls::ManagementTls;
use super::resolve;

/// The directories, addresses and ports that `glusterd` uses.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `working-directory`: holds the store and the Raft log.
    pub directory: PathBuf,
    /// The parent of the volumes' directories, relative to the working and the run directory. A snapshot has its own.
    pub volumes: PathBuf,
    /// `run-directory`: holds pid files and sockets.
    pub run: PathBuf,
    /// `logging-directory`: holds the logs of `glusterd` and its child processes.
    pub logs: PathBuf,
    /// `glusterd-sockfile`: the Unix socket for local GlusterFS programs. The control socket lies beside it.
    pub socket: PathBuf,
    /// `transport.socket.bind-address`. `None` listens on all addresses.
    pub bind: Option<IpAddr>,
    /// `transport.socket.listen-port`: the management port, which must be equal on all peers.
    pub port: u16,
    /// `base-port` and `max-port`: the inclusive range of brick ports.
    pub brick_ports: (u16, u16),
    /// The `transport.socket.ssl-*` options.
    pub tls_options: Vec<(String, String)>,
    /// Whether `glusterd` uses TLS, with those options.
    pub tls: ManagementTls,
    /// `transport.address-family` is `inet6`: new volumes get that option. `glusterd` listens on both families.
    pub prefers_ipv6: bool,
    /// `mountbroker-geo-replication.USER`: pairs of an account and a volume to which it may geo-replicate.
    pub geo_accounts: Vec<(String, String)>,
    /// The options that Lockstep does not support.
    pub findings: Vec<Finding>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            directory: "/var/lib/glusterd".into(),
            volumes: "vols".into(),
            run: "/var/run/gluster".into(),
            logs: "/var/log/glusterfs".into(),
            socket: gluster_format::management::GLUSTERD_SOCKET.into(),
            bind: None,
            port: 24007,
            brick_ports: (49152, 60999),
            tls_options: Vec::new(),
            tls: ManagementTls::default(),
            prefers_ipv6: false,
            geo_accounts: Vec::new(),
            findings: Vec::new(),
        }
    }
}

impl Settings {
    /// Reads `file` if it exists, then applies the `KEY=VALUE` overrides in `words`.
    ///
    /// # Errors
    /// If the file cannot be read or parsed, or a value is invalid.
    pub fn read(file: &Path, words: &[String]) -> anyhow::Result<Self> {
        let mut settings = Self::default();
        match std::fs::read(file) {
            Ok(bytes) => {
                let text = conf::decode(&bytes);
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
        let port = || value.parse().with_context(|| format!("{key}: {value} is not a port number"));
        match key {
            "working-directory" => self.directory = value.into(),
            "run-directory" => self.run = value.into(),
            "logging-directory" => self.logs = value.into(),
            "glusterd-sockfile" => self.socket = value.into(),
            "transport.socket.listen-port" => self.port = port()?,
            "transport.address-family" => self.prefers_ipv6 = value.eq_ignore_ascii_case("inet6"),
            "base-port" => self.brick_ports.0 = port()?,
            "max-port" => self.brick_ports.1 = port()?,
            "transport.socket.bind-address" => {
                let mut found = (value, 0).to_socket_addrs().with_context(|| format!("{key}: {value}"))?;
                self.bind = found.next().map(|address| address.ip());
            }
            _ => self.findings.extend(Finding::of(FileKind::Daemon, key, value)),
        }
        if key.starts_with(gluster_rpc::TLS_OPTION_PREFIX) {
            self.tls_options.push((key.to_owned(), value.to_owned()));
        }
        if let Some(user) = key.strip_prefix("mountbroker-geo-replication.") {
            self.geo_accounts
                .extend(value.split(',').map(|volume| (user.to_owned(), volume.trim().to_owned())));
        }
        if self.brick_ports.0 > self.brick_ports.1 {
            bail!("base-port {} is beyond max-port {}", self.brick_ports.0, self.brick_ports.1);
        }
        Ok(())
    }

    /// The path of the socket to which the `gluster` CLI connects.
    pub fn control_socket(&self) -> PathBuf {
        gluster_api::control_socket(&self.socket)
    }

    /// Combines the bind address with a port.
    pub fn listen_at(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.bind.unwrap_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED)), port)
    }

    /// The host at which local processes reach this `glusterd`.
    pub fn own_host(&self) -> String {
        self.bind.map_or_else(|| "localhost".to_owned(), |address| address.to_string())
    }

    /// Whether an address is this server's. With a bind address only that one counts, because other servers
    /// can share the machine.
    pub fn is_own(&self, address: IpAddr) -> bool {
        self.bind.map_or_else(|| resolve::is_local_address(address), |own| own == address.to_canonical())
    }

    /// The directory that holds a volume's store files and volfiles.
    pub fn volume_directory(&self, name: &str) -> PathBuf {
        self.directory.join(&self.volumes).join(name)
    }

    pub fn brick_volfile(&self, volume: &str, brick: &Brick) -> PathBuf {
        self.volume_directory(volume).join(format!("{}.vol", brick_volfile_id(volume, brick)))
    }

    pub fn brick_store(&self, volume: &str, brick: &Brick) -> PathBuf {
        let name = format!("{}:{}", brick.host, gluster_conf::store::path_in_name(&brick.path));
        self.volume_directory(volume).join("bricks").join(name)
    }

    pub fn brick_pid(&self, volume: &str, brick: &Brick) -> PathBuf {
        self.brick_pid_directory().join(volume).join(format!(
            "{}-{}.pid",
            brick.host,
            flatten_path(&brick.path)
        ))
    }

    /// The directory that has a subdirectory with pid files for each volume.
    pub fn brick_pid_directory(&self) -> PathBuf {
        self.run.join(&self.volumes)
    }

    /// The path of a brick's management socket. It is a hash, to stay short however long the brick's path is
    /// (`glusterd_set_brick_socket_filepath`).
    pub fn brick_socket(&self, volume: &str, brick: &Brick) -> PathBuf {
        let upstream_path = self.run.join(&self.volumes).join(volume).join(format!(
            "run/{}-{}",
            brick.host,
            flatten_path(&brick.path)
        ));
        self.run.join(format!("{:016x}.socket", xxh64(upstream_path.as_os_str().as_encoded_bytes(), 0)))
    }

    pub fn brick_log(&self, brick: &Brick) -> PathBuf {
        self.logs.join("bricks").join(format!("{}.log", flatten_path(&brick.path)))
    }

    pub fn self_heal_pid_file(&self, volume: &Volume) -> PathBuf {
        self.run.join("shd").join(&volume.name).join(format!("{}-shd.pid", volume.name))
    }

    /// The socket of a daemon that serves only this volume.
    pub fn self_heal_socket(&self, volume: &Volume) -> PathBuf {
        self.self_heal_pid_file(volume).with_extension("socket")
    }

    pub fn quota_daemon_volfile(&self) -> PathBuf {
        self.directory.join("quotad/quotad.vol")
    }
}

/// The id under which a brick process requests its volfile.
pub fn brick_volfile_id(volume: &str, brick: &Brick) -> String {
    format!("{volume}.{}.{}", brick.host, flatten_path(&brick.path))
}

/// Turns a path into a file name: drops the leading slash and replaces the others with `-`.
fn flatten_path(path: &str) -> String {
    path.trim_start_matches('/').replace('/', "-")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use gluster_api::Brick;

    use super::Settings;

    #[test]
    fn a_bricks_socket_is_where_upstream_has_it() {
        let brick = Brick {
            server: uuid::Uuid::nil(),
            host: "vm".into(),
            path: "/run/b1".into(),
            id: "v-client-0".into(),
            logical_volume: None,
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
