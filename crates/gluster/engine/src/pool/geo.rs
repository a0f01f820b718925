//! Applies the changes of geo-replication sessions.

use gluster_api::geo::{Secondary, Session, SessionAction, SessionOrigin, SessionState, VOLUME_OPTIONS};
use gluster_api::{Refusal, Volume, VolumeState};
use gluster_conf::options;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Pool;
use super::set::replace;
use crate::store;

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum GeoChange {
    /// With `force`, an existing session with the same secondary volume gets the new address and port, and compares the volumes.
    Create {
        session: Box<Session>,
        force: bool,
    },
    /// `server` runs the session, if the action starts it.
    Act {
        primary: String,
        secondary: Secondary,
        action: SessionAction,
        server: Uuid,
    },
    /// Moves a session away from the server `from`.
    Assign {
        id: Uuid,
        from: Option<Uuid>,
        to: Uuid,
    },
    /// Sets [`Session::gateways`].
    SetGateways {
        id: Uuid,
        hosts: Vec<String>,
    },
    /// Makes a session compare the volumes, by giving it a new id.
    Recheck {
        id: Uuid,
        new: Uuid,
    },
    /// Sets [`Session::was_read_only`].
    NoteReadOnly {
        id: Uuid,
    },
    SetOrigin {
        id: Uuid,
        origin: SessionOrigin,
    },
}

fn recheck(session: &mut Session, id: Uuid) {
    session.id = id;
    session.origin = SessionOrigin::Filled;
}

/// A new id that is the same on all servers.
fn next_id(session: &Session) -> Uuid {
    Uuid::from_u128(session.id.as_u128().wrapping_add(1))
}

impl Pool {
    pub fn sessions_of<'a>(&'a self, volume: &'a str) -> impl Iterator<Item = &'a Session> {
        self.sessions.iter().filter(move |session| session.primary == volume)
    }

    pub(super) fn change_sessions(&mut self, change: &GeoChange) -> Result<(), Refusal> {
        match change {
            GeoChange::Create { session, force } => self.create_session(session, *force)?,
            GeoChange::Act { primary, secondary, action, server } => {
                self.act(primary, secondary, action, *server)?
            }
            GeoChange::Assign { id, from, to } => {
                self.sessions
                    .iter_mut()
                    .filter(|it| it.id == *id && it.owner == *from)
                    .for_each(|it| it.owner = Some(*to));
            }
            GeoChange::SetGateways { id, hosts } => self
                .sessions
                .iter_mut()
                .filter(|it| it.id == *id)
                .for_each(|it| it.gateways.clone_from(hosts)),
            GeoChange::Recheck { id, new } => {
                self.sessions.iter_mut().filter(|it| it.id == *id).for_each(|it| recheck(it, *new))
            }
            GeoChange::SetOrigin { id, origin } => {
                self.sessions.iter_mut().filter(|it| it.id == *id).for_each(|it| it.origin = *origin)
            }
            GeoChange::NoteReadOnly { id } => {
                self.sessions.iter_mut().filter(|it| it.id == *id).for_each(|it| it.was_read_only = true)
            }
        }
        Ok(())
    }

    /// # Errors
    /// With geo-replication's message, if there is no such volume.
    pub fn primary(&self, name: &str) -> Result<&Volume, Refusal> {
        self.volume(name).map_err(|_| Refusal(format!("Volume {name} does not exist")))
    }

    fn create_session(&mut self, new: &Session, force: bool) -> Result<(), Refusal> {
        let Session { primary, secondary, .. } = new;
        self.primary(primary)?;
        let is_same = |old: &Session| {
            old.primary == *primary && (old.secondary_id == new.secondary_id || old.name() == new.name())
        };
        match self.sessions.iter_mut().find(|old| is_same(old)) {
            Some(old) if !force => {
                return Refusal::new(format!(
                    "Session between {primary} and {} is already created.",
                    old.secondary
                ));
            }
            Some(old)
                if old.is_active() && (&old.secondary, old.secondary_id) != (secondary, new.secondary_id) =>
            {
                return Refusal::new(format!(
                    "Geo-replication session between {primary} and {} is still active. Please stop the session and retry.",
                    old.secondary
                ));
            }
            Some(old) if old.secondary_id == new.secondary_id => {
                recheck(old, new.id);
                old.secondary = secondary.clone();
                old.was_read_only = new.was_read_only;
                new.settings.iter().for_each(|(key, value)| replace(&mut old.settings, key, value));
            }
            Some(old) => *old = new.clone(),
            None => self.sessions.push(new.clone()),
        }
        self.record_sessions(primary)
    }

    fn act(
        &mut self,
        primary: &str,
        secondary: &Secondary,
        action: &SessionAction,
        server: Uuid,
    ) -> Result<(), Refusal> {
        use SessionState::{Created, Paused, Started, Stopped};
        let is_started = self.primary(primary)?.state == VolumeState::Started;
        let Some(at) =
            self.sessions.iter().position(|it| it.primary == primary && it.secondary == *secondary)
        else {
            return Refusal::new(format!(
                "Geo-replication session between {primary} and {secondary} does not exist."
            ));
        };
        let session = &mut self.sessions[at];
        let between = format!("session between {primary} and {secondary}");
        session.state = match (action, session.state) {
            (SessionAction::Start { .. }, _) if !is_started => {
                return Refusal::new(format!(
                    "Volume {primary} needs to be started before geo-replication start"
                ));
            }
            (SessionAction::Start { force: false }, Started | Paused) => {
                return Refusal::new(format!(
                    "geo-replication session between {primary} & {secondary} already started"
                ));
            }
            (SessionAction::Pause { force: false }, Paused) => {
                return Refusal::new(format!("Geo-replication {between} already Paused."));
            }
            (SessionAction::Resume { force: false }, Created | Started | Stopped) => {
                return Refusal::new(format!("Geo-replication {between} is not Paused."));
            }
            (SessionAction::Pause { .. } | SessionAction::Resume { .. }, Created | Stopped) => {
                return Refusal::new(format!(
                    "geo-replication session b/w {primary} & {secondary} is not running on this node."
                ));
            }
            (SessionAction::Start { .. } | SessionAction::Resume { .. }, state) => {
                session.owner = session.owner.filter(|_| state == Started).or(Some(server));
                Started
            }
            (SessionAction::Stop { .. }, _) => Stopped,
            (SessionAction::Pause { .. }, _) => Paused,
            (SessionAction::Configure { key, value }, state) => {
                let ignored_deletes = session.is_on("ignore-deletes");
                session.settings.retain(|(own, _)| own != key);
                session.settings.extend(value.iter().map(|value| (key.clone(), value.clone())));
                // Or some later comparison would remove the only copies of the deleted files.
                if ignored_deletes && !session.is_on("ignore-deletes") {
                    recheck(session, next_id(session));
                }
                state
            }
            (SessionAction::Delete, Started | Paused) => {
                return Refusal::new(format!(
                    "geo-replication session between {primary} & {secondary} is still active. Please stop the session and retry."
                ));
            }
            (SessionAction::Delete, _) => {
                self.sessions.remove(at);
                return self.record_sessions(primary);
            }
        };
        Ok(())
    }

    /// Makes the volume's options and fields follow its sessions.
    fn record_sessions(&mut self, primary: &str) -> Result<(), Refusal> {
        let sessions: Vec<Session> = self.sessions_of(primary).cloned().collect();
        self.change_volume(primary, |volume| {
            store::set_sessions(volume, &sessions);
            Ok(())
        })
    }

    /// The journal of a restored volume says nothing about the secondary.
    pub(super) fn recheck_after_restore(&mut self, primary: &str, snapshot: Uuid) -> Result<(), Refusal> {
        for session in self.sessions.iter_mut().filter(|session| session.primary == primary) {
            recheck(session, Uuid::from_u128(session.id.as_u128() ^ snapshot.as_u128()));
        }
        self.record_sessions(primary)
    }

    /// Runs a change that may take bricks from a volume. Their unread records leave with them, and perhaps their files.
    pub(super) fn shrink_volume(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut Volume) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let before = self.volume(name)?.bricks.len();
        self.change_volume(name, change)?;
        if self.volume(name)?.bricks.len() < before {
            self.sessions.iter_mut().filter(|it| it.primary == name).for_each(|it| recheck(it, next_id(it)));
        }
        Ok(())
    }

    /// Refuses a change after which a session would miss changes.
    pub(super) fn check_sessions_kept(&self, after: &Self) -> Result<(), Refusal> {
        for Session { primary, .. } in &self.sessions {
            let is_on = |pool: &Self, key: &str| {
                pool.volume(primary).is_ok_and(|it| options::is_on(&it.options, key))
            };
            let Some(key) = VOLUME_OPTIONS.iter().find(|key| is_on(self, key) && !is_on(after, key)) else {
                continue;
            };
            if after.sessions_of(primary).next().is_some() {
                return Refusal::new(format!(
                    "{key} cannot be disabled while geo-replication sessions exist"
                ));
            }
        }
        Ok(())
    }
}
