//! Fuzzes control socket frames, and the DRBD commands and responses in them.

use control::frame;
use drbd_api::admin::{Command, Response};

/// Fuzz target: reads one control socket frame from the input, and decodes it both as a DRBD command and as a
/// response.
pub fn run(mut input: &[u8]) {
    if let Ok(bytes) = frame::receive(&mut input, "a command", None) {
        if let Ok(command) = frame::decode::<Command>("a command", &bytes) {
            let mut written = Vec::new();
            frame::send(&mut written, "a command", None, &command).expect("what was received fits a frame");
        }
        let _ = frame::decode::<Response>("an answer", &bytes);
    }
}
