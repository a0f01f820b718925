//! Mounts a volfile that contains its bricks (`storage/posix`), without `glusterd`.
//!
//! The supervisor serves those bricks from a child process, on a loopback port and with a random password. The
//! worker gets a volfile in which a `protocol/client` stands for each.

use std::fs::DirBuilder;
use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use gluster_format::volfile::{self, Volume as Translator};
use rustix::process::{Pid, Signal, kill_process};
use uuid::Uuid;

const POSIX: &str = "storage/posix";

/// The translators that belong to the brick below them.
const ON_BRICK: [&str; 8] = [
    "debug/delay-gen",
    "debug/error-gen",
    "debug/trace",
    "features/access-control",
    "features/index",
    "features/locks",
    "features/posix-locks",
    "performance/io-threads",
];

const USER: &str = "mount";

/// How long the bricks may take to listen.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The process that serves a mount's bricks, and the directory of their volfiles. Dropping it removes both.
pub struct LocalBricks {
    directory: PathBuf,
    process: Option<Child>,
}

/// Splits a graph into the client's translators and those of each brick.
fn split(translators: Vec<Translator>, port: u16, password: &str) -> (Vec<Translator>, Vec<Vec<Translator>>) {
    let mut client = Vec::new();
    let mut bricks = Vec::new();
    for translator in translators {
        let is_above = |brick: &&mut Vec<Translator>| {
            let top = brick.last().map(|top| &top.name);
            ON_BRICK.contains(&&*translator.kind) && translator.subvolumes.iter().eq(top)
        };
        match bricks.iter_mut().find(is_above) {
            Some(brick) => brick.push(translator),
            None if translator.kind == POSIX => bricks.push(vec![translator]),
            None => client.push(translator),
        }
    }
    for brick in bricks.iter_mut().rev() {
        let name = brick[brick.len() - 1].name.clone();
        let connection = Translator::new(&name, "protocol/client")
            .option("remote-host", Ipv4Addr::LOCALHOST.to_string())
            .option("remote-port", port.to_string())
            .option("remote-subvolume", &name)
            .option("username", USER)
            .option("password", password);
        client.insert(0, connection);
        brick.push(
            Translator::new(format!("{name}-server"), "protocol/server")
                .option(format!("auth.login.{name}.allow"), USER)
                .option(format!("auth.login.{USER}.password"), password)
                .option("strict-auth-accept", "on")
                .with_subvolume(name),
        );
    }
    (client, bricks)
}

fn write(path: &Path, translators: &[Translator]) -> io::Result<()> {
    std::fs::write(path, translators.iter().map(ToString::to_string).collect::<String>())
}

impl LocalBricks {
    /// Starts the bricks of the volfile `source`. Returns `None` if it has none, or is no readable volfile; the
    /// worker then reports that.
    ///
    /// # Errors
    /// If a brick cannot be served.
    pub fn start(source: &Path, log_file: &Path) -> io::Result<Option<Self>> {
        let parsed =
            gluster_connections::volfile::load(source).ok().and_then(|text| volfile::parse(&text).ok());
        let Some(translators) = parsed.filter(|all| all.iter().any(|it| it.kind == POSIX)) else {
            return Ok(None);
        };
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let (client, bricks) = split(translators, address.port(), &Uuid::new_v4().to_string());
        let directory = Path::new("/var/run/gluster").join(format!("local-bricks.{}", Uuid::new_v4()));
        DirBuilder::new().recursive(true).create("/var/run/gluster")?;
        DirBuilder::new().mode(0o700).create(&directory)?;
        let mut this = Self { directory, process: None };
        write(&this.client_volfile(), &client)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg0("lockstep").args(["glusterfsd", "--listen", &address.to_string()]);
        // A volume is mounted even if its log cannot be opened.
        command
            .args(log_file.parent().filter(|it| it.is_dir()).iter().flat_map(|_| ["-l".as_ref(), log_file]));
        for (number, brick) in bricks.iter().enumerate() {
            let path = this.directory.join(format!("{number}.vol"));
            write(&path, brick)?;
            command.arg("-f").arg(path);
        }
        let errors = this.directory.join("errors");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(std::fs::File::create(&errors)?);
        let process = this.process.insert(command.spawn()?);
        let started = Instant::now();
        while TcpStream::connect(address).is_err() {
            if process.try_wait()?.is_some() || started.elapsed() > START_TIMEOUT {
                let why = std::fs::read_to_string(&errors)?;
                return Err(io::Error::other(format!("its bricks did not start: {}", why.trim())));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(Some(this))
    }

    /// The volfile that the worker mounts.
    pub fn client_volfile(&self) -> PathBuf {
        self.directory.join("client.vol")
    }
}

impl Drop for LocalBricks {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process
            && let Ok(None) = process.try_wait()
            && kill_process(Pid::from_child(process), Signal::TERM).is_ok()
        {
            let _ = process.wait();
        }
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_stands_for_each_chain_above_a_directory() {
        let text = "volume p0 type storage/posix end-volume volume l0 type features/locks subvolumes p0 end-volume
            volume p1 type storage/posix end-volume volume r type cluster/replicate subvolumes l0 p1 end-volume
            volume t type performance/io-threads subvolumes r end-volume";
        let (client, bricks) = split(volfile::parse(text).unwrap(), 7, "secret");
        let names = |graph: &Vec<Translator>| graph.iter().map(|it| &*it.name).collect::<Vec<_>>().join(" ");
        assert_eq!(names(&client), "l0 p1 r t");
        assert_eq!(bricks.iter().map(names).collect::<Vec<_>>(), ["p0 l0 l0-server", "p1 p1-server"]);
        assert_eq!(gluster_client::Graph::of(&client).unwrap().bricks[1].get("remote-port"), Some("7"));
    }
}
