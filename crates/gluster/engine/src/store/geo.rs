//! Converts geo-replication sessions to and from GlusterFS's store.

use gluster_api::geo::{Secondary, Session, SessionOrigin, SessionState, VOLUME_OPTIONS, settings};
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
    if !sessions.is_empty() {
        for key in VOLUME_OPTIONS.iter() {
            volume.options.insert(0, ((*key).to_owned(), "on".to_owned()));
        }
    }
}

/// The sessions in a volume's fields. The caller adds their states and settings.
///
/// # Errors
/// If a field is malformed.
pub fn read_sessions(volume: &Volume) -> Result<Vec<Session>, Refusal> {
    let read = |value: &str| {
        let (address, id) = value.split_once(':')?.1.rsplit_once(':')?;
        let secondary = Secondary::parse(address)?;
        let secondary_id = Uuid::try_parse(id).ok()?;
        let primary = volume.name.clone();
        let state = SessionState::Created;
        let origin = SessionOrigin::TakenOver;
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
            was_read_only: false,
            gateways: Vec::new(),
        })
    };
    let malformed = |key: &str| {
        Refusal(format!("vols/{}/info: `{key}=` is not UUID:ssh://HOST::VOLUME:UUID", volume.name))
    };
    let fields = volume.preserved.iter().filter(|(key, _)| is_session_field(key));
    fields.map(|(key, value)| read(value).ok_or_else(|| malformed(key))).collect()
}

/// Takes the state from `monitor.status`, and the settings from `gsyncd.conf`. A missing file is empty.
///
/// # Errors
/// If either has what GlusterFS's gsyncd could not use.
pub fn read_session_files(session: &mut Session, status: &str, conf: &str) -> Result<(), Refusal> {
    let directory = format!("geo-replication/{}", session.name());
    session.state = match status.trim() {
        "" | "Created" => SessionState::Created,
        "Started" => SessionState::Started,
        "Paused" => SessionState::Paused,
        "Stopped" => SessionState::Stopped,
        other => {
            return Refusal::new(format!(
                "{directory}/monitor.status: `{}` is not Created, Started, Paused or Stopped",
                other.escape_debug()
            ));
        }
    };
    for (line, number) in conf.replace("\r\n", "\n").split(['\n', '\r']).map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with(['#', ';', '[']) {
            continue;
        }
        let refusal = |why: &str| Refusal(format!("{directory}/gsyncd.conf:{number}: {why}"));
        let (key, value) = line.split_once(['=', ':']).ok_or_else(|| refusal("expected NAME = VALUE"))?;
        let key = key.trim().to_ascii_lowercase().replace('_', "-");
        let value = value.trim();
        if let Some(right) = settings::expectation(&key, value)
            && settings::is_implemented(&key)
        {
            return Err(refusal(&right));
        }
        session.settings.retain(|(earlier, _)| *earlier != key);
        session.settings.extend((key != MARK_PREFIX).then(|| (key, value.to_owned())));
    }
    Ok(())
}

/// Generates `monitor.status` and `gsyncd.conf`.
pub fn session_files(session: &Session, primary: &Volume) -> [String; 2] {
    let settings: String = session.settings.iter().map(|(key, value)| format!("{key} = {value}\n")).collect();
    let prefix = format!("trusted.glusterfs.{}.{}", primary.id, session.secondary_id);
    [format!("{:?}", session.state), format!("[vars]\n{MARK_PREFIX} = {prefix}\n{settings}\n")]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(status: &str, conf: &str) -> Result<Session, String> {
        let mut session = Session {
            id: Uuid::nil(),
            primary: "v".into(),
            secondary: Secondary::parse("far::s").unwrap(),
            secondary_id: Uuid::nil(),
            state: SessionState::Created,
            settings: Vec::new(),
            owner: None,
            origin: SessionOrigin::TakenOver,
            was_read_only: false,
            gateways: Vec::new(),
        };
        read_session_files(&mut session, status, conf).map(|()| session).map_err(|why| why.0)
    }

    #[test]
    fn a_session_is_read_as_gsyncd_reads_it_or_refused() {
        let session =
            read("Paused\n", "[vars]\r\n  # a note\rIgnore_Deletes: true\r\nssh-port=2222\r\n").unwrap();
        assert_eq!(session.state, SessionState::Paused);
        assert!(session.is_on("ignore-deletes"));
        assert_eq!(session.setting("ssh-port"), "2222");
        let misspelt = read("", "ignore-delete = true\nrsync-options = -z").unwrap();
        assert_eq!(Vec::from_iter(misspelt.unknown_settings()), ["ignore-delete"]);
        for (status, conf, why) in [
            ("Running", "", "monitor.status: `Running` is not Created"),
            ("", "[vars]\nignore-deletes", "gsyncd.conf:2: expected NAME = VALUE"),
            ("", "ignore-deletes = perhaps", "gsyncd.conf:1: ignore-deletes must be true or false"),
        ] {
            assert!(read(status, conf).unwrap_err().starts_with(&format!("geo-replication/v_far_s/{why}")));
        }
    }
}
