//! The cluster's fence device: a network power switch, to which the nodes' fence agent connects.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context;
use parking_lot::{Mutex, MutexGuard};

use super::node::Node;
use crate::uml::Segment;

const ADDRESS: &str = "172.16.16.254";
const PORT: u16 = 1229;

/// The fence agent. It sends its own host name and the victim's node id, and succeeds if the switch replies
/// that the victim is off.
pub fn agent() -> String {
    format!(
        r#"#!/bin/bash
while read -r line; do case $line in node=*) victim=${{line#node=}};; esac; done
exec 3<>/dev/tcp/{ADDRESS}/{PORT} || exit 1
echo "${{HOSTNAME#node}} $victim" >&3
read -r reply <&3
[ "$reply" = off ]
"#
    )
}

/// A request that the switch has received.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Fencing {
    /// The id of the node that ran the agent.
    pub actor: usize,
    pub victim: usize,
    /// Whether the switch turned the victim off and reported success.
    pub is_done: bool,
}

#[derive(Default)]
struct State {
    outlets: BTreeMap<usize, Weak<Node>>,
    requests: Vec<Fencing>,
    is_broken: bool,
}

/// Turns nodes off on request, one request at a time, so that only one side wins a fence race.
pub struct PowerSwitch(Arc<Mutex<State>>);

impl PowerSwitch {
    /// Starts listening on the bridge, for the rest of the process's life.
    pub fn start(segment: &Segment) -> anyhow::Result<Self> {
        segment.add_address(ADDRESS)?;
        let listener = TcpListener::bind((ADDRESS, PORT)).context("the power switch")?;
        let state = Arc::<Mutex<State>>::default();
        let switch = Self(Arc::clone(&state));
        std::thread::spawn(move || {
            for connection in listener.incoming().map_while(Result::ok) {
                if let Err(why) = switch.serve(&connection) {
                    println!("    the power switch: {why:#}");
                }
            }
        });
        Ok(Self(state))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    fn serve(&self, mut connection: &TcpStream) -> anyhow::Result<()> {
        connection.set_read_timeout(Some(Duration::from_secs(20)))?;
        let mut line = String::new();
        BufReader::new(connection).read_line(&mut line)?;
        let ids = line
            .trim()
            .split_once(' ')
            .and_then(|(actor, victim)| actor.parse().ok().zip(victim.parse().ok()));
        let (actor, victim) = ids.with_context(|| format!("expected two node ids, not {line:?}"))?;
        let mut state = self.state();
        let node = |id: usize| state.outlets.get(&id).and_then(Weak::upgrade);
        if !node(actor).is_some_and(|actor| actor.is_on()) {
            return Ok(());
        }
        let is_done = !state.is_broken;
        if let Some(victim) = node(victim)
            && is_done
        {
            victim.cut_power()?;
        }
        state.requests.push(Fencing { actor, victim, is_done });
        Ok(connection.write_all(if is_done { b"off\n" } else { b"failed\n" })?)
    }

    /// Connects a node to the outlet with its id.
    pub fn plug(&self, node: &Arc<Node>) {
        self.state().outlets.insert(node.id(), Arc::downgrade(node));
    }

    /// While the switch is broken, it fails every request.
    pub fn set_broken(&self, is_broken: bool) {
        self.state().is_broken = is_broken;
    }

    /// The requests since the last [`Self::reset`].
    pub fn requests(&self) -> Vec<Fencing> {
        self.state().requests.clone()
    }

    /// Forgets the requests, and repairs the switch.
    pub fn reset(&self) {
        let mut state = self.state();
        state.requests.clear();
        state.is_broken = false;
    }
}
