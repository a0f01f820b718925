//! The files of sessions in `glusterd`'s store.

use std::io;

use anyhow::Context;
use gluster_api::Volume;
use gluster_api::geo::Session;
use gluster_engine::pool::Pool;
use gluster_engine::store;

use super::DIRECTORY;
use crate::glusterd::settings::Settings;
use crate::glusterd::store_files;

const FILES: [&str; 2] = ["monitor.status", "gsyncd.conf"];

pub fn read_sessions(settings: &Settings, volumes: &[Volume]) -> anyhow::Result<Vec<Session>> {
    let mut sessions = volumes.iter().map(store::read_sessions).collect::<Result<Vec<_>, _>>()?.concat();
    for session in &mut sessions {
        let directory = settings.directory.join(DIRECTORY).join(session.name());
        let [status, conf] = FILES.map(|name| match store_files::text(&directory.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            text => text.with_context(|| directory.join(name).display().to_string()),
        });
        store::read_session_files(session, &status?, &conf?)?;
    }
    Ok(sessions)
}

pub fn write_sessions(settings: &Settings, before: &Pool, pool: &Pool) -> io::Result<()> {
    let directory = |session: &Session| settings.directory.join(DIRECTORY).join(session.name());
    for old in before.sessions.iter().filter(|old| pool.sessions.iter().all(|new| new.name() != old.name())) {
        let _ = std::fs::remove_dir_all(directory(old));
    }
    for session in &pool.sessions {
        let Ok(primary) = pool.volume(&session.primary) else { continue };
        // GlusterFS does not create the directory of its logs.
        [directory(session), settings.logs.join(DIRECTORY).join(session.name())]
            .iter()
            .try_for_each(std::fs::create_dir_all)?;
        for (name, text) in FILES.iter().zip(store::session_files(session, primary)) {
            store_files::write_if_changed(&directory(session).join(name), &text)?;
        }
    }
    Ok(())
}
