//! Converts geo-replication sessions to and from GlusterFS's store.

use gluster_api::geo::{Secondary, Session, SessionOrigin, SessionState, VOLUME_OPTIONS};
use gluster_api::{Refusal, Volume};
use uuid::Uuid;

use super::set_field;

/// The setting that names the marks on the bricks.
const MARK_PREFIX: &str = "stime-xattr-prefix";

/// Releases before 10 wrote the second.
fn is_session_field(key: &str) -> bool {
    key.starts_with("secondary") || key.starts_with("slave")
}

/// Gives a volume the fields and options of exactly these sessions.
pub fn set_sessions(volume: &mut Volume, sessions: &[Session]) {
    volume.preserved.retain(|(key, _)| !is_session_field(key));
    volume.options.retain(|(key, _)| !VOLUME_OPTIONS.contains(&key.as_str()));
    for (number, session) in (1..).zip(sessions) {
        let server = volume.bricks.first().map(|brick| brick.server).unwrap_or_default();
        set_field(
            volume,
            &format!("secondary{number}"),
            format!("{server}:ssh://{}:{}", session.secondary, session.secondary_id),
        );
    }
    for key in VOLUME_OPTIONS.iter().filter(|_| !sessions.is_empty()) {
        volume.options.insert(0, ((*key).to_owned(), "on".to_owned()));
    }
}

/// The sessions in a volume's fields. The caller adds their states and settings.
///
/// # Errors
/// If a field is malformed.
pub fn read_sessions(volume: &Volume) -> Result<Vec<Session>, Refusal> {
    let read = |value: &str| {
        let (address, id) = value.split_once(':')?.1.rsplit_once(':')?;
        let (secondary, secondary_id) = (Secondary::parse(address)?, Uuid::try_parse(id).ok()?);
        let (primary, state, origin) = (volume.name.clone(), SessionState::Created, SessionOrigin::TakenOver);
        let id = Uuid::from_u128(volume.id.as_u128() ^ secondary_id.as_u128());
        Some(Session {
            id,
            primary,
            secondary,
            secondary_id,
            state,
            settings: Vec::new(),
            owner: None,
            origin,
        })
    };
    let malformed = |key: &str| {
        Refusal(format!("vols/{}/info: `{key}=` is not UUID:ssh://HOST::VOLUME:UUID", volume.name))
    };
    let fields = volume.preserved.iter().filter(|(key, _)| is_session_field(key));
    fields.map(|(key, value)| read(value).ok_or_else(|| malformed(key))).collect()
}

/// Takes the state from `monitor.status`, and the settings from `gsyncd.conf`.
pub fn read_session_files(session: &mut Session, status: &str, settings: &str) {
    session.state = match status.trim() {
        "Started" => SessionState::Started,
        "Paused" => SessionState::Paused,
        "Stopped" => SessionState::Stopped,
        _ => SessionState::Created,
    };
    let pairs = settings
        .lines()
        .filter(|line| !line.starts_with(['#', ';', '[']))
        .filter_map(|line| line.split_once('='));
    let pairs = pairs.map(|(key, value)| (key.trim().replace('_', "-"), value.trim().to_owned()));
    session.settings = pairs.filter(|(key, _)| key != MARK_PREFIX).collect();
}

/// Generates `monitor.status` and `gsyncd.conf`.
pub fn session_files(session: &Session, primary: &Volume) -> [String; 2] {
    let settings: String = session.settings.iter().map(|(key, value)| format!("{key} = {value}\n")).collect();
    let prefix = format!("trusted.glusterfs.{}.{}", primary.id, session.secondary_id);
    [format!("{:?}", session.state), format!("[vars]\n{MARK_PREFIX} = {prefix}\n{settings}\n")]
}
