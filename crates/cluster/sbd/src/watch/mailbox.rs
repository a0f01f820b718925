//! Reads this node's mailbox on one device, in a thread that nothing waits for.

use std::convert::Infallible;
use std::time::Duration;

use os::clock::boottime;

use super::{Watcher, farewell};
use crate::disk::{Activity, Disk, DiskError, Slot};
use crate::format::{Header, Message, seconds};
use crate::machine::Reset;

/// Applies if the header asks for no pause at all.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// How soon a pause ends after the timeouts have been shortened.
const NAP_MAX: Duration = Duration::from_millis(250);

pub struct Reader<'a> {
    watcher: &'a Watcher,
    device: usize,
    /// The slot that this node has had last. Once there is one, a message from before this start has been removed, so
    /// any message is meant for this node as it runs.
    slot: Option<Slot>,
}

impl<'a> Reader<'a> {
    pub fn new(watcher: &'a Watcher, device: usize) -> Self {
        Self { watcher, device, slot: None }
    }

    pub fn run(mut self) {
        loop {
            let Err(why) = self.follow();
            // `sbd create` is no failure, and the node cannot be fenced until it has a slot again.
            if matches!(why, DiskError::Changed) {
                std::thread::sleep(PAUSE_MIN);
            } else {
                self.watcher.note_failure(self.device, why);
                self.rest(self.pause());
            }
        }
    }

    fn pause(&self) -> Duration {
        seconds(self.watcher.state().timeouts.in_effect().pause_s()).max(PAUSE_MIN)
    }

    /// Sleeps for `pause`, or less if shorter timeouts take effect meanwhile, on which the other nodes then rely.
    fn rest(&self, pause: Duration) {
        let began = boottime();
        while let Some(left) = pause.min(self.pause()).checked_sub(boottime().saturating_sub(began)) {
            std::thread::sleep(left.min(NAP_MAX));
        }
    }

    /// Records a read that began at `began`, and has missed no message.
    fn note_read(&self, began: Duration, pause: Duration) {
        self.watcher.note_read(self.device, began + pause + self.watcher.settings.io_timeout);
    }

    fn take_slot(&self, disk: &Disk<'_>, header: &Header) -> Result<Slot, DiskError> {
        let settings = &self.watcher.settings;
        if let Some(former) = &self.slot {
            let began = boottime();
            if matches!(disk.find(header, &settings.node), Err(DiskError::NoSlot(_))) {
                // Without a slot there is no message to miss.
                self.note_read(began, PAUSE_MIN);
                // With a slot, the other nodes rely on this header's msgwait.
                while self.watcher.state().timeouts.due().is_some() {
                    std::thread::sleep(PAUSE_MIN);
                }
                disk.restore(header, former)?;
            }
            return disk.allocate(header, &settings.node, drop);
        }
        let slot = disk.allocate(header, &settings.node, drop)?;
        // A fencing is complete if the node has booted since, but not while this boot's resources still run.
        if slot.mailbox.message.is_some_and(Message::is_fatal) && farewell::are_resources_left_running() {
            return Ok(slot);
        }
        if settings.needs_clean_start && !matches!(slot.mailbox.message, Some(Message::Clear | Message::Exit))
        {
            return Err(DiskError::Fenced(slot.mailbox.sender));
        }
        // A needless write could erase a message that has just arrived.
        if slot.mailbox.message != Some(Message::Clear) {
            disk.post(&slot, Message::Clear, "")?;
        }
        Ok(slot)
    }

    fn follow(&mut self) -> Result<Infallible, DiskError> {
        let settings = &self.watcher.settings;
        let activity = Activity::default();
        let path = &settings.devices[self.device];
        let disk = Disk::open(path, &activity)?;
        let header = disk.header()?;
        if header.timeouts.watchdog_s == 0 {
            return Err(DiskError::NoWatchdogTimeout);
        }
        self.watcher.note_header(self.device, &header);
        let slot = self.take_slot(&disk, &header)?;
        self.slot = Some(slot.clone());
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
                Some(Message::Exit) => {
                    // fence_sbd refuses a slot that holds `exit`, and this node can still be fenced.
                    if self.watcher.request_exit() {
                        disk.post(&slot, Message::Clear, "")?;
                    }
                }
                Some(Message::Test) | None => {
                    let message = mailbox.message_name();
                    let device = path.display();
                    tracing::info!(%device, from = mailbox.sender, "received the message `{message}`");
                    disk.post(&slot, Message::Clear, "")?;
                }
            }
            let pause = self.pause();
            self.note_read(began, pause);
            self.rest(pause);
        }
    }
}
