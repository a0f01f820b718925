//! Works on all SBD devices at once, and gives up on those that hang.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use os::clock::boottime;

use crate::disk::{Activity, Disk, DiskError, Slot};
use crate::format::{Header, Mailbox, Message, seconds};
use crate::obstacle::command;
use crate::settings::Settings;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub type Results<T> = Vec<(PathBuf, Result<T, DiskError>)>;

/// Runs `work` on each device, until all have a result, or `majority` of them have either succeeded or can no longer do
/// so. The thread of a device that hangs is left behind.
fn each<T: Send + 'static>(
    settings: &Settings,
    majority: Option<usize>,
    work: impl Fn(&Disk<'_>) -> Result<T, DiskError> + Send + Sync + 'static,
) -> Results<T> {
    let work = Arc::new(work);
    let (finish, finished) = channel();
    let start = |(index, path): (usize, &PathBuf)| {
        let activity = Arc::new(Activity::default());
        let work = Arc::clone(&work);
        let finish = finish.clone();
        let path = path.clone();
        let own = Arc::clone(&activity);
        std::thread::spawn(move || {
            // The caller may have stopped waiting.
            let _ = finish.send((index, Disk::open(&path, &own).and_then(|disk| work(&disk))));
        });
        (activity, None::<Result<T, DiskError>>)
    };
    let mut jobs: Vec<_> = settings.devices.iter().enumerate().map(start).collect();
    loop {
        let count = |is_ok: bool| {
            jobs.iter().flat_map(|(_, result)| result).filter(|own| own.is_ok() == is_ok).count()
        };
        let succeeded = count(true);
        let possible = jobs.len() - count(false);
        if succeeded == possible
            || majority.is_some_and(|majority| succeeded >= majority || possible < majority)
        {
            break;
        }
        if let Ok((index, result)) = finished.recv_timeout(POLL_INTERVAL) {
            jobs[index].1.get_or_insert(result);
        }
        for (_, result) in jobs.iter_mut().filter(|(activity, _)| activity.waited() > settings.io_timeout) {
            result.get_or_insert(Err(DiskError::TimedOut(settings.io_timeout)));
        }
    }
    let results = settings.devices.iter().zip(jobs);
    results.filter_map(|(path, (_, result))| Some((path.clone(), result?))).collect()
}

/// Runs `work` on all devices at once, and returns a result for each.
pub fn all<T: Send + 'static>(
    settings: &Settings,
    work: impl Fn(&Disk<'_>) -> Result<T, DiskError> + Send + Sync + 'static,
) -> Results<T> {
    each(settings, None, work)
}

/// A line for each device that has failed.
pub fn failures<T>(results: &Results<T>) -> Vec<String> {
    let failure = |(path, result): &(PathBuf, Result<T, DiskError>)| {
        Some(format!("{}: {}", path.display(), result.as_ref().err()?))
    };
    results.iter().filter_map(failure).collect()
}

/// Runs `work` until it has succeeded on more than half of the devices. A node that reads half of them reads one of those.
fn on_majority(
    settings: &Settings,
    work: impl Fn(&Disk<'_>) -> Result<(), DiskError> + Send + Sync + 'static,
) -> Result<(), String> {
    let majority = settings.devices.len() / 2 + 1;
    let results = each(settings, Some(majority), work);
    if results.iter().filter(|(_, result)| result.is_ok()).count() >= majority {
        return Ok(());
    }
    let failures = failures(&results).join("; ");
    let mut text = format!("the message was not delivered on more than half of the devices: {failures}");
    // A device without a result is still being written to, or waited for.
    let unwritten =
        results.iter().filter(|(_, result)| result.as_ref().is_err_and(DiskError::precedes_writing));
    if unwritten.count() < settings.devices.len() {
        let list = command(&settings.devices, &["list"]);
        text += &format!(". The node may still find it and obey; `{list}` shows where it is");
    }
    Err(text)
}

/// Puts a message into a node's mailboxes, and waits until the node has obeyed it or was reset by its watchdog.
pub fn send(settings: &Settings, node: &str, message: Message) -> Result<(), String> {
    let node = node.to_owned();
    let sender = settings.node.clone();
    on_majority(settings, move |disk| {
        let header = disk.header()?;
        let slot = disk.find(&header, &node)?;
        make_way(disk, &header, &slot, message)?;
        disk.post(&slot, message, &sender)?;
        // The recipient clears the other messages.
        let is_kept = !matches!(message, Message::Test | Message::Exit);
        if is_kept && disk.mailbox(&slot)?.message != Some(message) {
            return Err(DiskError::NotVerified);
        }
        if !matches!(message, Message::Clear | Message::Exit) {
            std::thread::sleep(seconds(header.timeouts.msgwait_s));
            if disk.header()? != header {
                return Err(DiskError::MessageErased);
            }
        }
        if message.is_fatal() { check_not_withdrawn(disk.mailbox(&slot)?) } else { Ok(()) }
    })
}

/// Fails if the message would erase what the mailbox must keep, and waits for the answer to `test` or `exit`, which would
/// erase a fatal message.
fn make_way(disk: &Disk<'_>, header: &Header, slot: &Slot, message: Message) -> Result<(), DiskError> {
    if slot.mailbox.is_abandoned() {
        return Err(DiskError::Abandoned(slot.node.clone()));
    }
    if message == Message::Test && slot.mailbox.message.is_some_and(Message::is_fatal) {
        return Err(DiskError::Pending(slot.mailbox.sender.clone()));
    }
    // A node that runs has answered after two of its pauses.
    let deadline = boottime() + seconds(header.timeouts.pause_s().max(1)) * 2;
    let awaits_answer = |mailbox: Mailbox| matches!(mailbox.message, Some(Message::Test | Message::Exit));
    while message.is_fatal() && awaits_answer(disk.mailbox(slot)?) && boottime() < deadline {
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// A node that starts clears its mailbox without giving a sender.
fn check_not_withdrawn(mailbox: Mailbox) -> Result<(), DiskError> {
    if mailbox.message.is_some_and(Message::is_fatal) || mailbox.sender.is_empty() {
        return Ok(());
    }
    Err(DiskError::Withdrawn(mailbox.sender))
}

/// Sends a test message, and waits for the node to clear it.
pub fn ping(settings: &Settings, node: &str) -> Result<(), String> {
    let node = node.to_owned();
    let sender = settings.node.clone();
    on_majority(settings, move |disk| {
        let header = disk.header()?;
        let slot = disk.find(&header, &node)?;
        make_way(disk, &header, &slot, Message::Test)?;
        disk.post(&slot, Message::Test, &sender)?;
        for _ in 0..=header.timeouts.msgwait_s {
            std::thread::sleep(seconds(1));
            if disk.mailbox(&slot)?.message == Some(Message::Clear) {
                return Ok(());
            }
        }
        Err(DiskError::NoAnswer(node.clone()))
    })
}
