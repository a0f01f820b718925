//! `lockstep status --watch`: the terminal and the event loop.
//!
//! Reports, events, keys and signals each come from a thread, so a hung daemon does not freeze the screen.

mod model;
#[cfg(test)]
mod tests;
mod view;

use std::io::{self, IsTerminal};
use std::mem::ManuallyDrop;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self as input, KeyCode, KeyEvent, KeyModifiers};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::collect::collect;
use model::Model;

/// The capacity of the event queue of `lockstep status --watch`, and the limit on queued events handled
/// between two redraws.
const BATCH_MAX: usize = 256;

enum Message {
    Status(observe::Status, Instant),
    Event(Box<observe::Event>),
    Key(KeyCode),
    Redraw,
    Quit,
}

/// Shows the live view until the user quits. It updates every `interval`, and waits at most `timeout` for
/// each daemon.
pub fn watch(interval: Duration, timeout: Duration) -> io::Result<()> {
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    if is_dumb || !io::stdin().is_terminal() || !io::stdout().is_terminal() {
        return Err(io::Error::other(
            "--watch needs a terminal (with ssh, use -t); scripts can use --json or `lockstep events`",
        ));
    }
    let (sender, messages) = sync_channel(BATCH_MAX);
    let mut signals = Signals::new([SIGHUP, SIGINT, SIGQUIT, SIGTERM])?;
    feed(&sender, move || signals.forever().next().map(|_| Message::Quit));
    let events = observe::follow(jiff::Timestamp::MIN)?;
    feed(&sender, move || events.recv().ok().map(|event| Message::Event(event.into())));
    let mut pause = Duration::ZERO;
    feed(&sender, move || {
        std::thread::sleep(std::mem::replace(&mut pause, interval));
        // Healthy daemons read their counters now, however long a hung one is waited for.
        let queried_at = Instant::now();
        Some(Message::Status(collect(timeout), queried_at))
    });
    let outcome = ratatui::try_init().and_then(|terminal| {
        // The terminal's destructor panics after a hangup.
        let mut terminal = ManuallyDrop::new(terminal);
        feed(&sender, || Some(read_key()));
        run(&mut terminal, &messages).and(terminal.show_cursor())
    });
    let outcome = outcome.and(ratatui::try_restore());
    // After a hangup an error cannot be shown.
    if io::stdout().is_terminal() { outcome } else { Ok(()) }
}

fn feed(sender: &SyncSender<Message>, next: impl FnMut() -> Option<Message> + Send + 'static) {
    let sender = sender.clone();
    std::thread::spawn(move || std::iter::from_fn(next).all(|message| sender.send(message).is_ok()));
}

fn read_key() -> Message {
    match input::read().map(|event| event.as_key_press_event()) {
        Ok(Some(
            KeyEvent { code: KeyCode::Char('q'), .. }
            | KeyEvent { code: KeyCode::Char('c'), modifiers: KeyModifiers::CONTROL, .. },
        ))
        | Err(_) => Message::Quit,
        Ok(Some(key)) => Message::Key(key.code),
        Ok(None) => Message::Redraw,
    }
}

fn run(terminal: &mut DefaultTerminal, messages: &Receiver<Message>) -> io::Result<()> {
    let mut model = Model::default();
    loop {
        terminal.draw(|frame| view::draw(frame, &mut model))?;
        for message in messages.recv().into_iter().chain(messages.try_iter().take(BATCH_MAX)) {
            match message {
                Message::Status(status, queried_at) => model.update(status, queried_at),
                Message::Event(event) => model.add_event(*event),
                Message::Key(key) => model.press(key),
                Message::Redraw => {}
                Message::Quit => return Ok(()),
            }
        }
    }
}
