//! Reads this node's mailbox on one device, in a thread that nothing waits for.

use std::convert::Infallible;
use std::time::Duration;

use os::clock::boottime;

use super::Watcher;
use crate::disk::{Activity, Disk, DiskError};
use crate::format::{Message, seconds};
use crate::machine::Reset;

/// Applies if the header asks for no pause at all.
const PAUSE_MIN: Duration = Duration::from_millis(100);

pub struct Reader<'a> {
    watcher: &'a Watcher,
    device: usize,
    pause: Duration,
    /// A message from before this start has been removed, so any message is now meant for this node as it runs.
    is_cleared: bool,
}

impl<'a> Reader<'a> {
    pub fn new(watcher: &'a Watcher, device: usize) -> Self {
        Self { watcher, device, pause: seconds(watcher.timeouts.loop_s).max(PAUSE_MIN), is_cleared: false }
    }

    pub fn run(mut self) {
        loop {
            let Err(why) = self.follow();
            self.watcher.note_failure(self.device, why);
            std::thread::sleep(self.pause);
        }
    }

    fn follow(&mut self) -> Result<Infallible, DiskError> {
        let (settings, activity) = (&self.watcher.settings, Activity::default());
        let path = &settings.devices[self.device];
        let disk = Disk::open(path, &activity)?;
        let header = disk.header()?;
        if header.timeouts != self.watcher.timeouts {
            return Err(DiskError::OtherTimeouts);
        }
        let slot = disk.allocate(&header, &settings.node, drop)?;
        if !self.is_cleared {
            if settings.needs_clean_start
                && !matches!(slot.mailbox.message, Some(Message::Clear | Message::Exit))
            {
                return Err(DiskError::Fenced(slot.mailbox.sender));
            }
            disk.post(&slot, Message::Clear, "")?;
            self.is_cleared = true;
        }
        loop {
            let began = boottime();
            if disk.header()? != header {
                return Err(DiskError::Changed);
            }
            let mailbox = disk.mailbox(&slot)?;
            let condemn = |kind: Reset| {
                let why =
                    format!("{} has sent `{}` on {}", mailbox.sender, mailbox.message_name(), path.display());
                self.watcher.state().health.condemn(Some(kind), why);
            };
            match mailbox.message {
                Some(Message::Clear) => {}
                Some(Message::Reset) => condemn(Reset::Reboot),
                Some(Message::Off) => condemn(Reset::PowerOff),
                Some(Message::Crashdump) => condemn(Reset::Crashdump),
                Some(Message::Exit) => self.watcher.request_exit(),
                Some(Message::Test) | None => {
                    let (message, device) = (mailbox.message_name(), path.display());
                    tracing::info!(%device, from = mailbox.sender, "received the message `{message}`");
                    disk.post(&slot, Message::Clear, "")?;
                }
            }
            self.watcher.note_read(self.device, began + self.pause + settings.io_timeout);
            std::thread::sleep(self.pause);
        }
    }
}
