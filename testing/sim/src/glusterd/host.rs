//! What a daemon sees of its machine. The programs that it starts are models.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};
use std::sync::Arc;
use std::time::Duration;

use gluster_engine::pool::{Change, Pool};
use gluster_format::dict::{Dict, Value};
use gluster_format::{program, snapshot, volfile};
use gluster_node::host::{Channel, Host, Launch, Route};
use rustix::process::Signal;

use super::machine::{Applied, Machine, Program, Site, address, disks, locate};
use super::network::{CONNECT_TIMEOUT, Connection};
use super::replicas;

/// How long a program takes to start, or to do its one job.
const PROGRAM_TIME: Duration = Duration::from_millis(20);

pub struct SimulatedHost {
    site: Arc<Site>,
    at: usize,
    root: PathBuf,
}

fn arguments_of(command: &Command) -> Vec<String> {
    command.get_args().map(|word| word.to_string_lossy().into_owned()).collect()
}

fn value_of<'a>(arguments: &'a [String], option: &str) -> &'a str {
    let value = arguments.iter().skip_while(|word| *word != option).nth(1);
    value.unwrap_or_else(|| panic!("{arguments:?} lacks {option}"))
}

/// Like `glusterfsd`, a brick exits unless its directory has the id in its volfile.
fn start_brick(arguments: &[String]) -> io::Result<Program> {
    let translators =
        volfile::parse(&fs::read_to_string(value_of(arguments, "--volfile"))?).map_err(io::Error::other)?;
    let option = |wanted: &str| {
        let mut options = translators.iter().flat_map(|translator| &translator.options);
        options
            .find(|(key, _)| key == wanted)
            .map(|(_, value)| value.clone())
            .expect("a brick has this option")
    };
    let path = option("directory");
    if replicas::volume_id(Path::new(&path)).map(|id| id.to_string()) != Some(option("volume-id")) {
        return Err(io::Error::other("exited: its directory lacks the volume's id"));
    }
    replicas::initialize(Path::new(&path))?;
    let listen: SocketAddr = value_of(arguments, "--listen").parse().map_err(io::Error::other)?;
    Ok(Program::Brick { path, port: listen.port() })
}

impl SimulatedHost {
    pub fn new(site: Arc<Site>, at: usize) -> Self {
        let root = site.machine(at, |machine| machine.root.clone());
        Self { site, at, root }
    }

    fn machine<T>(&self, act: impl FnOnce(&mut Machine) -> T) -> T {
        self.site.machine(self.at, act)
    }

    fn pass_to_barrier(&self, brick: &str, input: &Dict<'_>) -> io::Result<Vec<u8>> {
        let request =
            serde_json::from_slice(input.get(snapshot::KEY).and_then(Value::as_bytes).unwrap_or_default())?;
        let reply = self.machine(|machine| {
            let pid = machine.pid_of(brick).expect("the brick listens");
            machine.barriers.entry(pid).or_default().execute(Path::new(brick), request)
        });
        let reply = Value::Binary(serde_json::to_vec(&reply)?.into());
        Ok(Dict::from_iter([(snapshot::KEY.as_bytes(), reply)]).serialize())
    }

    fn has_brick_at(&self, wanted: u16) -> bool {
        let listens = |program: &Program| matches!(program, Program::Brick { port, .. } if *port == wanted);
        self.machine(|machine| machine.programs.values().any(|(program, _)| listens(program)))
    }
}

impl Host for SimulatedHost {
    fn connect(&self, route: &Route, port: u16) -> io::Result<Box<dyn Channel>> {
        let to = locate(&route.to.ip().to_string());
        Ok(Box::new(Connection::open(&self.site, self.at, to, port, CONNECT_TIMEOUT)?))
    }

    fn accepts(&self, target: SocketAddr, timeout: Duration) -> bool {
        if target.ip() == address(self.at) {
            return self.has_brick_at(target.port());
        }
        Connection::open(&self.site, self.at, locate(&target.ip().to_string()), 0, timeout).is_ok()
    }

    fn check_free(&self, address: SocketAddr) -> io::Result<()> {
        if self.has_brick_at(address.port()) { Err(ErrorKind::AddrInUse.into()) } else { Ok(()) }
    }

    fn has_listener(&self, socket: &Path) -> bool {
        let names_it = |arguments: &[String]| arguments.iter().any(|word| Path::new(word) == socket);
        self.machine(|machine| machine.programs.values().any(|(_, arguments)| names_it(arguments)))
    }

    fn call(
        &self,
        socket: &Path,
        operation: program::Brick,
        name: &str,
        input: &Dict<'_>,
    ) -> io::Result<Vec<u8>> {
        if !self.has_listener(socket) {
            return Err(ErrorKind::ConnectionRefused.into());
        }
        match operation {
            program::Brick::XlatorOp => replicas::heal_from(&self.site, self.at),
            program::Brick::Barrier => return self.pass_to_barrier(name, input),
            _ => {}
        }
        Ok(Vec::new())
    }

    fn start(&self, launch: Launch<'_>) -> io::Result<u32> {
        threads::sleep(PROGRAM_TIME);
        let arguments = arguments_of(&launch.command);
        let program = match arguments[0].as_str() {
            "--listen" => start_brick(&arguments)?,
            "glustershd" => Program::Healer,
            "gluster-rebalance" => {
                Program::Rebalance { state_file: value_of(&arguments, "--state-file").into() }
            }
            other => panic!("the simulation has no program {other}"),
        };
        let pid = self.machine(|machine| {
            machine.last_pid += 1;
            machine.programs.insert(machine.last_pid, (program, arguments));
            machine.last_pid
        });
        (launch.record)(pid).inspect_err(|_| self.terminate(pid))?;
        assert!((launch.is_ready)(), "{} runs, and does not count as ready", launch.what);
        Ok(pid)
    }

    fn run(&self, command: Command, _: &[u8]) -> io::Result<Output> {
        threads::sleep(PROGRAM_TIME);
        let arguments = arguments_of(&command);
        assert_eq!(arguments[0], "glfsheal", "the simulation has no other program");
        let is_recorded =
            replicas::record_empty(&self.site, &arguments[1], value_of(&arguments, "empty-brick"));
        let status = ExitStatus::from_raw(if is_recorded { 0 } else { 1 << 8 });
        Ok(Output { status, stdout: Vec::new(), stderr: Vec::new() })
    }

    fn find_process(&self, pid_file: &Path, word: &str) -> Option<(u32, Vec<String>)> {
        let pid = fs::read_to_string(pid_file).ok()?.trim().parse().ok()?;
        let (_, arguments) = self.machine(|machine| machine.programs.get(&pid).cloned())?;
        arguments.iter().any(|argument| argument.contains(word)).then_some((pid, arguments))
    }

    /// An administrator waits for every answer.
    fn has_exited(&self, _: u32) -> bool {
        false
    }

    /// The models have no options to reload.
    fn signal(&self, _: u32, _: Signal) {}

    fn terminate(&self, pid: u32) {
        self.machine(|machine| machine.programs.remove(&pid));
    }

    fn root(&self) -> &Path {
        &self.root
    }

    fn mount_points(&self) -> io::Result<Vec<PathBuf>> {
        Ok(self.machine(|it| {
            disks().filter(|disk| it.is_mounted(*disk)).map(|disk| it.mount_point(disk)).collect()
        }))
    }

    fn device_of(&self, path: &Path) -> Option<u64> {
        self.machine(|machine| Some(machine.device(machine.split(path)?.0)))
    }

    /// `glusterd` only probes with this. The bricks' model makes the copies.
    fn clone_file(&self, _: &File, _: &File) -> io::Result<()> {
        Ok(())
    }

    fn applied(&self, index: u64, change: &Change, pool: &Pool) {
        let applied = Applied { at: self.at, index, change: change.clone(), pool: pool.clone() };
        self.site.applied.with(|all| all.push(applied));
    }
}
