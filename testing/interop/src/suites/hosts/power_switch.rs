//! A power switch on the guests' network, which their fence agent `fence_switch` operates.
//!
//! A request is one line, `on|off|status NAME`. The answer is the state afterwards: `on` or `off`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use parking_lot::Mutex;

use super::machine::Name;
use super::monitor::Monitor;

pub const AGENT: &str = include_str!("fence_switch");

/// The host's address on the guests' network.
pub const ADDRESS: &str = "10.0.0.1";
const PORT: u16 = 623;
const REQUEST_BYTES_MAX: u64 = 64;

#[derive(Clone, Default)]
pub struct PowerSwitch {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    outlets: Vec<(Name, Monitor)>,
    fenced: Vec<Name>,
}

impl PowerSwitch {
    /// Serves requests until the process ends.
    pub fn start() -> anyhow::Result<Self> {
        let switch = Self::default();
        let listener = TcpListener::bind((ADDRESS, PORT))?;
        let server = switch.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if let Err(error) = server.serve(&stream) {
                    let _ = writeln!(&stream, "{error:#}");
                }
            }
        });
        Ok(switch)
    }

    /// Connects these machines instead of the previous ones.
    pub fn connect(&self, outlets: Vec<(Name, Monitor)>) {
        *self.state.lock() = State { outlets, fenced: Vec::new() };
    }

    /// The guests that an agent has turned off since they were connected.
    pub fn fenced(&self) -> Vec<Name> {
        self.state.lock().fenced.clone()
    }

    fn serve(&self, mut stream: &TcpStream) -> anyhow::Result<()> {
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        let mut line = String::new();
        BufReader::new(stream.take(REQUEST_BYTES_MAX)).read_line(&mut line)?;
        let (action, name) = line.trim().split_once(' ').context("expected ACTION NAME")?;
        let name = Name::parse(name)?;
        let mut state = self.state.lock();
        let (_, monitor) =
            state.outlets.iter().find(|(outlet, _)| *outlet == name).cloned().context("not connected")?;
        match action {
            "on" => monitor.power_on()?,
            "off" => {
                monitor.pause()?;
                state.fenced.push(name);
            }
            "status" => {}
            _ => bail!("expected on, off or status"),
        }
        Ok(writeln!(stream, "{}", if monitor.is_running()? { "on" } else { "off" })?)
    }
}
