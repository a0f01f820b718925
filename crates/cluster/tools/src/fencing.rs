//! Requests to the local node's fencer, and the fencing history in Pacemaker's formats.

use cluster_api::fencing::{Action, Event, EventState, Reply, Request};
use cluster_api::membership;
use cluster_cib::Element;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::daemon::{self, RequestError};

pub fn call(request: Request) -> Result<Reply, RequestError> {
    let mut client = daemon::connect(&cluster_conf::socket())?;
    // The daemon limits each agent's time, but only it knows how many agents a request needs.
    let _ = client.set_answer_timeout(None);
    let has_effect = matches!(request, Request::Fence(_) | Request::CleanUp { .. });
    let way_to_check = has_effect.then_some("Check with `stonith_admin --history '*' --verbose`");
    let reply = client.call(&membership::Request::Fencing(request));
    match reply.map_err(|why| RequestError::from(why).after_sending(way_to_check))? {
        membership::Reply::Fencing(reply) => Ok(reply),
        membership::Reply::Refused(why) => Err(RequestError::Refused(why)),
        _ => Err(RequestError::UnexpectedReply),
    }
}

/// The newest event comes first. With `is_refreshed`, all members are asked for theirs.
pub fn history(is_refreshed: bool) -> Result<Vec<Event>, RequestError> {
    match call(Request::History { is_refreshed })? {
        Reply::History(events) => Ok(events),
        _ => Err(RequestError::UnexpectedReply),
    }
}

pub fn seconds(event: &Event) -> i64 {
    event.changed_us / 1_000_000
}

pub fn format_time(event: &Event, format: &str) -> String {
    let time = Timestamp::from_microsecond(event.changed_us).unwrap_or_default();
    time.to_zoned_datetime(TimeZone::system()).strftime(format).to_string()
}

fn completed(event: &Event) -> Option<String> {
    (event.state != EventState::Pending).then(|| format_time(event, "%F %T%.6f %:z"))
}

/// `is_full` is for lists of all events, as opposed to only the latest one of each kind.
pub fn event_line(event: &Event, is_full: bool) -> String {
    let action = match event.action {
        Action::Reboot => "reboot",
        Action::Off => "turning off",
        Action::On => "unfencing",
    };
    let (state, label) = match event.state {
        EventState::Pending => ("pending", ""),
        EventState::Failed => ("failed", "last-failed"),
        EventState::Succeeded => ("successful", "last-successful"),
    };
    let mut line = format!("{action} of {} {state}", event.target);
    line.extend((!event.reason.is_empty()).then(|| format!(" ({})", event.reason)));
    line += ": ";
    line.extend(event.delegate.as_ref().map(|delegate| format!("delegate={delegate}, ")));
    line += &format!("client={}, origin={}", event.client, event.origin);
    line.extend(
        completed(event).map(|time| format!(", {}='{time}'", if is_full { "completed" } else { label })),
    );
    line
}

/// A `<fence_event>`.
pub fn event_xml(event: &Event) -> Element {
    let status = match event.state {
        EventState::Pending => "pending",
        EventState::Failed => "failed",
        EventState::Succeeded => "success",
    };
    let attributes = [
        ("action", Some(event.action.name().to_owned())),
        ("target", Some(event.target.clone())),
        ("client", Some(event.client.clone())),
        ("origin", Some(event.origin.clone())),
        ("status", Some(status.to_owned())),
        ("exit-reason", Some(event.reason.clone()).filter(|reason| !reason.is_empty())),
        ("delegate", event.delegate.clone()),
        ("completed", completed(event)),
    ];
    let given = attributes.into_iter().filter_map(|(name, value)| Some((name, value?)));
    given.fold(Element::new("fence_event"), |element, (name, value)| element.with(name, value))
}
