//! The state of a client's translators, as a statedump and the `.meta` directory show it.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use gluster_client::{TranslatorState, Volume};
use gluster_format::volfile::Volume as Translator;
use jiff::Timestamp;

use crate::connections::BrickConnections;

/// The directory in which upstream's programs write statedumps.
const DIRECTORY: &str = "/var/run/gluster";

/// Returns the state of each replica set, disperse set and brick connection among `translators`.
pub fn states(
    translators: &[Translator],
    volume: &Volume,
    connections: &BrickConnections,
) -> Vec<TranslatorState> {
    let mut sets = volume.translator_states();
    let state_of = |translator: &Translator| -> Option<TranslatorState> {
        let name = translator.name.clone();
        if translator.kind == "protocol/client" {
            let connected = u8::from(connections.is_connected(translator)).to_string();
            let section = format!("xlator.protocol.client.{name}.priv");
            return Some(TranslatorState {
                section,
                name,
                fields: vec![("connected".to_owned(), connected)],
            });
        }
        Some(sets.swap_remove(sets.iter().position(|set| set.name == name)?))
    };
    translators.iter().filter_map(state_of).collect()
}

/// Writes a statedump that is named after the process `pid`. A failure is logged.
pub fn write(pid: u32, states: &[TranslatorState]) {
    let now = Timestamp::now();
    let name = format!("glusterdump.{pid}.dump.{}", now.as_second());
    if let Err(why) = create(&name).and_then(|mut file| file.write_all(text(now, states).as_bytes())) {
        tracing::warn!("cannot write a statedump to {DIRECTORY}: {why}");
    }
}

/// Creates or empties the file `name` in the directory for dumps.
pub fn create(name: &str) -> io::Result<File> {
    // A machine that is only a client has no such directory.
    std::fs::create_dir_all(DIRECTORY)?;
    File::options().write(true).create(true).truncate(true).mode(0o600).open(Path::new(DIRECTORY).join(name))
}

/// A time as statedumps show it.
pub fn time_text(time: Timestamp) -> String {
    time.strftime("%F %T.%6f +0000").to_string()
}

fn text(now: Timestamp, states: &[TranslatorState]) -> String {
    let time = time_text(now);
    let mut text = format!("DUMP-START-TIME: {time}\n\n");
    for state in states {
        text += &format!("[{}]\n", state.section);
        text.extend(state.fields.iter().map(|(key, value)| format!("{key}={value}\n")));
        text.push('\n');
    }
    text + &format!("DUMP-END-TIME: {time}\n")
}
