//! One line of a procedure, or one fault.

use std::fmt;

use super::promise::Places;

#[derive(Clone, Debug)]
pub struct Step {
    pub action: Action,
    /// What the step destroys, or names as discarded. If it succeeds, copies there are no longer owed.
    pub discards: Option<Places>,
    /// What the step claims by succeeding.
    pub claim: Option<Claim>,
    /// Whether the step may fail even on healthy storage, because it asks for something harmful.
    pub may_be_refused: bool,
}

#[derive(Clone, Debug)]
pub enum Action {
    /// Runs a script once.
    Run { server: &'static str, script: String },
    /// Repeats a script until it succeeds, or the administrator gives up.
    Await { server: &'static str, script: String },
    /// Runs `lockstep lab fault` with these words.
    Lab(String),
    /// Cuts a server's power, boots it, and mounts its disks.
    PowerCycle(&'static str),
    /// Freezes these servers for as long as the next step takes.
    Stall(&'static [&'static str]),
    /// Replaces a server's program by a new file, as a package does.
    Install(&'static str),
}

/// A statement about the synced files that `source` had under their names before the step.
#[derive(Clone, Debug)]
pub enum Claim {
    /// `target` has them too.
    Copied { source: Places, target: Places },
    /// Programs can read them at this mount point.
    Served { source: Places, client: &'static str, mount: &'static str },
}

impl Step {
    pub fn run(server: &'static str, script: impl Into<String>) -> Self {
        Action::Run { server, script: script.into() }.into()
    }

    pub fn wait(server: &'static str, script: impl Into<String>) -> Self {
        Action::Await { server, script: script.into() }.into()
    }

    pub fn lab(words: impl Into<String>) -> Self {
        Action::Lab(words.into()).into()
    }

    pub fn gluster(server: &'static str, words: impl fmt::Display) -> Self {
        Self::run(server, format!("gluster --mode=script {words}"))
    }

    pub fn discarding(self, places: Places) -> Self {
        Self { discards: Some(places), ..self }
    }

    pub fn claiming(self, claim: Claim) -> Self {
        Self { claim: Some(claim), ..self }
    }

    pub fn refusable(self) -> Self {
        Self { may_be_refused: true, ..self }
    }

    /// The server that runs the step, if the step is one command that answers for its own outcome.
    pub fn commanded_server(&self) -> Option<&'static str> {
        match &self.action {
            Action::Run { server, script } if script.starts_with("gluster ") => Some(server),
            _ => None,
        }
    }
}

impl From<Action> for Step {
    fn from(action: Action) -> Self {
        Self { action, discards: None, claim: None, may_be_refused: false }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let one_line = |script: &str| script.lines().map(str::trim).collect::<Vec<_>>().join("; ");
        match &self.action {
            Action::Run { server, script } => write!(f, "{server}# {}", one_line(script)),
            Action::Await { server, script } => write!(f, "{server}# until {}", one_line(script)),
            Action::Lab(words) => write!(f, "fault {words}"),
            Action::PowerCycle(server) => write!(f, "{server} loses power and boots"),
            Action::Stall(servers) => write!(f, "{} stall during the next step", servers.join(" and ")),
            Action::Install(server) => write!(f, "{server} gets a new package"),
        }
    }
}
