//! Executes the commands of geo-replication.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use gluster_api::geo::{
    GeoCommand, Progress, Secondary, Session, SessionAction, SessionOrigin, SessionState, settings,
};
use gluster_api::{Refusal, Response, VolumeState, outcome};
use gluster_engine::pool::{Change, GeoChange, Pool};
use uuid::Uuid;

use super::key_commands::KeyCommands;
use super::link::Link;
use super::login::{Identity, Login};
use super::participant::{GeoReply, GeoRequest};
use super::preparation::Preparation;
use super::{RELAY_PROTOCOL, claims, gateways};
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::peers::{PeerReply, PeerRequest};
use crate::glusterd::proposer::Proposer;
use crate::glusterd::servers::Servers;
use crate::glusterd::volfiles::Volfiles;

/// How long `stop` and `pause` wait for the last write to the secondary.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_POLL: Duration = Duration::from_millis(50);

pub struct GeoAdmin {
    pub(in crate::glusterd) local: Arc<LocalServer>,
    pub(in crate::glusterd) volfiles: Arc<Volfiles>,
    pub(in crate::glusterd) servers: Arc<Servers>,
    pub(in crate::glusterd) proposer: Arc<Proposer>,
}

impl GeoAdmin {
    pub fn execute(&self, command: GeoCommand) -> Result<Response, Refusal> {
        self.run(command).map_err(|error| Refusal(format!("{error:#}")))
    }

    fn run(&self, command: GeoCommand) -> anyhow::Result<Response> {
        let pool = self.local.pool();
        let keys = KeyCommands { settings: &self.local.settings, servers: &self.servers, pool: &pool };
        let remark = match command {
            GeoCommand::Status => return Ok(Response::Sessions(self.sessions(&pool))),
            GeoCommand::Copies { volume } => {
                return Ok(Response::Copies(claims::copies(&self.servers, &pool, volume.as_deref())));
            }
            GeoCommand::Create { primary, secondary, ssh_port, pushes_keys, verifies, force } => {
                let secondary = Secondary::parse(&secondary.to_string())
                    .with_context(|| format!("{secondary} is not a valid secondary url."))?;
                let settings =
                    ssh_port.map(|port| ("ssh-port".to_owned(), port.to_string())).into_iter().collect();
                let id = Uuid::new_v4();
                let state = SessionState::Created;
                let origin = SessionOrigin::Filled;
                let session = Session {
                    id,
                    primary,
                    secondary,
                    secondary_id: Uuid::nil(),
                    state,
                    settings,
                    owner: None,
                    origin,
                    was_read_only: false,
                    gateways: Vec::new(),
                };
                self.create(&pool, session, pushes_keys, verifies, force)?
            }
            GeoCommand::Act { primary, secondary, action } => self.act(&pool, primary, secondary, action)?,
            GeoCommand::CreateKeys => keys.create()?,
            GeoCommand::CopyKeys { file } => keys.copy(file)?,
            GeoCommand::AuthorizeKeys { user, file } => keys.authorize(user, &file)?,
        };
        Ok(Response::Done { remark })
    }

    pub fn sessions(&self, pool: &Pool) -> Vec<(Session, Option<Progress>)> {
        pool.sessions.iter().map(|it| (it.clone(), self.progress(it))).collect()
    }

    fn progress(&self, session: &Session) -> Option<Progress> {
        match self
            .servers
            .request(session.owner?, PeerRequest::Geo(GeoRequest::Progress { session: session.id }))
        {
            Ok(PeerReply::Geo(GeoReply::Progress(progress))) => progress,
            _ => None,
        }
    }

    fn act(
        &self,
        pool: &Pool,
        primary: String,
        secondary: Secondary,
        action: SessionAction,
    ) -> anyhow::Result<Option<String>> {
        let session = pool.sessions_of(&primary).find(|session| session.secondary == secondary);
        let deleted = if action == SessionAction::Delete { session.cloned() } else { None };
        if let SessionAction::Configure { key, value } = &action
            && (value.is_some() || !session.is_some_and(|it| it.unknown_settings().any(|own| own == key)))
        {
            settings::check(&primary, &secondary, key, value.as_deref())?;
        }
        let ends = matches!(action, SessionAction::Stop { .. } | SessionAction::Pause { .. });
        let before = session.filter(|_| ends).cloned();
        self.proposer.propose(
            pool,
            Change::Geo(GeoChange::Act { primary, secondary, action, server: self.local.id }),
        )?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        while before.as_ref().is_some_and(|session| self.progress(session).is_some()) {
            ensure!(
                Instant::now() < deadline,
                "The session is ending, but its last requests to the secondary have not returned yet"
            );
            std::thread::sleep(STOP_POLL);
        }
        Ok(deleted.and_then(|session| self.release(pool, &session)))
    }

    fn release(&self, pool: &Pool, session: &Session) -> Option<String> {
        let volume = pool.volume(&session.primary).ok()?;
        let volfile =
            self.volfiles.client_volfile(pool, &volume.name, true).context("the primary has no volfile");
        let link = volfile.and_then(|volfile| {
            gateways::try_each(session, &session.gateways, |gateway| {
                let login = Login::open(&self.local.settings, session, gateway, Identity::Session)?;
                Link::unchecked(&login, session, &volfile)
            })
        });
        claims::release(link, volume, session)
    }

    /// Changes the secondary's site only after all checks. Returns what the administrator still has to know.
    fn create(
        &self,
        pool: &Pool,
        mut session: Session,
        pushes_keys: bool,
        verifies: bool,
        force: bool,
    ) -> anyhow::Result<Option<String>> {
        let change =
            |session: &Session| Change::Geo(GeoChange::Create { session: Box::new(session.clone()), force });
        let existing = pool.sessions.iter().find(|old| old.name() == session.name());
        session.secondary_id = existing.map_or(Uuid::nil(), |old| old.secondary_id);
        session.settings.extend(
            existing
                .iter()
                .flat_map(|old| old.settings.clone())
                .filter(|(key, _)| key != "ssh-port" || session.settings.is_empty())
                .collect::<Vec<_>>(),
        );
        self.proposer.check_readable_by_all(pool, &change(&session))?;
        let volume = pool.primary(&session.primary)?;
        ensure!(
            volume.state == VolumeState::Started,
            "Volume {} needs to be started before geo-replication create",
            volume.name
        );
        let volfile =
            self.volfiles.client_volfile(pool, &volume.name, true).context("the primary has no volfile")?;
        let settings = &self.local.settings;
        let may_confine = pool.protocol() >= RELAY_PROTOCOL;
        let known = existing.map_or(&[][..], |old| &old.gateways);
        let begin = |gateway: &str| Preparation::begin(settings, &session, gateway, may_confine);
        let preparation = pushes_keys.then(|| gateways::try_each(&session, known, begin)).transpose()?;
        let opened = match &preparation {
            Some(preparation) => preparation.open_link(&session, &volfile),
            None => gateways::try_each(&session, known, |gateway| {
                Link::open(settings, &session, gateway, &volfile)
            }),
        };
        let link = opened.context("Unable to fetch secondary volume details")?;
        session.secondary_id =
            link.sites.secondary.volume_id().context("the secondary's bricks do not report their volume")?;
        ensure!(session.secondary_id != volume.id, "The primary and the secondary are the same volume");
        let survey = link.sites.run(link.volumes().survey()).map_err(|errno| {
            anyhow!("cannot examine the volumes: {}", std::io::Error::from_raw_os_error(errno.0))
        })?;
        session.origin = if survey.is_secondary_empty { SessionOrigin::Empty } else { SessionOrigin::Filled };
        pool.clone().apply(&change(&session))?;
        session.was_read_only = link.sites.secondary.is_read_only() == Some(true);
        claims::check(&link, volume, &session)?;
        let filled = (!survey.is_secondary_empty).then(|| {
            format!(
                "{0} is not empty. Please delete existing files in {0} and retry, or use force to continue without deleting the existing files.",
                session.secondary
            )
        });
        let objections = Vec::from_iter(survey.shortages().into_iter().chain(filled.as_deref()));
        ensure!(force || !verifies || objections.is_empty(), "{}", objections.join("\n"));
        let mut remark = None;
        self.proposer.check_majority(pool)?;
        let explain = |error: anyhow::Error| -> anyhow::Error {
            let failure = Refusal(format!("{error:#}"));
            if pushes_keys && !outcome::is_unknown(&failure) {
                let done = format!("{} may have the keys and be read-only now", session.secondary);
                outcome::partial(done, &failure).into()
            } else {
                error
            }
        };
        if let Some(preparation) = &preparation {
            remark = preparation.complete(&session).map_err(explain)?;
        }
        claims::claim(&link, volume, &session).map_err(explain)?;
        if let Err(refusal) = self.proposer.commit(change(&session)) {
            if existing.is_none() && !outcome::is_unknown(&refusal) {
                // The refusal matters more than a claim that stays.
                let _ = claims::release(Ok(link), volume, &session);
            }
            return Err(explain(refusal.into()));
        }
        if let Some(change) = gateways::update(&self.local.pool(), session.id, &link.sites.secondary.hosts) {
            // The session records its gateways too, once it runs.
            let _ = self.proposer.commit(change);
        }
        Ok(remark)
    }
}
