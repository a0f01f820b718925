//! `drbdsetup events2`: prints one line for each existing object, then one for each change.
//!
//! Upstream: `print_notifications` and `event_key` of drbdsetup 8.4, and the kernel's notifications.

use std::fmt::Write as _;
use std::io::{self, Write as _};

use drbd_api::status::{DeviceStatus, ResourceStatus};
use drbd_format::names::{ConnectionState, Role};

use super::Call;
use super::follower::Follower;
use super::local_time;
use crate::session::{Session, SessionError};
use crate::status_text::{self, yes_no};

/// The rule that decides when `drbdsetup events2` prints a field of a resource, device, connection or peer
/// device.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum FieldKind {
    /// A field that holds a state, such as a role. When it changes, `events2` prints a line that includes it.
    State,
    /// With `events2 --statistics`, the field is printed in a line about its object only if its value has
    /// changed.
    Changed,
    /// With `events2 --statistics`, the field is printed in every line about its object.
    Always,
}

/// A resource, device, connection or peer device, as events2 reports it.
#[derive(Clone, Debug, PartialEq)]
struct Object {
    /// The object's type and identifying fields, such as `resource name:r0`.
    key: String,
    fields: Vec<(&'static str, String, FieldKind)>,
}

/// Prints the state of one resource or all. Without `--now`, then follows changes, even while no daemon runs.
pub fn events2(session: Option<Session>, call: &Call) -> Result<u8, SessionError> {
    let name = call.arguments[0].as_str();
    let has_statistics = call.has("statistics");
    let mut follower = Follower::new(session)?;
    let selected = |follower: &Follower, is_dump: bool| {
        let states = follower.states().iter().filter(|status| name == "all" || status.name == name);
        states.flat_map(|status| objects(status, is_dump)).collect::<Vec<_>>()
    };
    let exists =
        |object: &Object| format!("exists {}{}", object.key, field_text(object, None, has_statistics));
    let mut lines: Vec<String> = selected(&follower, true).iter().map(exists).collect();
    lines.push("exists -".to_owned());
    let mut known = selected(&follower, false);
    loop {
        let stamp = if call.has("timestamps") { local_time::stamp() } else { String::new() };
        for line in &lines {
            if writeln!(io::stdout(), "{stamp}{line}").is_err() {
                return Ok(0);
            }
        }
        if call.has("now") {
            return Ok(0);
        }
        follower.wait();
        let objects = selected(&follower, false);
        lines = changes(&known, &objects, has_statistics);
        known = objects;
    }
}

/// Formats the `name:value` fields of one `events2` line. `former` is the object as it was before the change,
/// if it existed; unchanged state fields are left out.
fn field_text(object: &Object, former: Option<&Object>, has_statistics: bool) -> String {
    let mut text = String::new();
    for field @ (name, value, kind) in &object.fields {
        let has_changed = former.is_none_or(|former| !former.fields.contains(field));
        let is_printed = match kind {
            FieldKind::State => has_changed,
            FieldKind::Changed => has_statistics && has_changed,
            FieldKind::Always => has_statistics,
        };
        if is_printed {
            let _ = write!(text, " {name}:{value}");
        }
    }
    text
}

/// Returns the `create`, `change` and `destroy` lines that `events2` prints for the differences between the
/// previous DRBD objects, `known`, and the current ones, `objects`.
fn changes(known: &[Object], objects: &[Object], has_statistics: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for object in objects {
        let former = known.iter().find(|former| former.key == object.key);
        let has_changed = |former: &Object| {
            object.fields.iter().any(|field| field.2 == FieldKind::State && !former.fields.contains(field))
        };
        let verb = match former {
            None => "create",
            Some(former) if has_changed(former) => "change",
            Some(_) => continue,
        };
        lines.push(format!("{verb} {}{}", object.key, field_text(object, former, has_statistics)));
    }
    let gone = known.iter().filter(|former| !objects.iter().any(|object| object.key == former.key));
    let gone: Vec<_> = gone.collect();
    // The kernel reports a connection as StandAlone before destroying it.
    for former in gone.iter().filter(|former| former.key.starts_with("connection ")) {
        lines.push(format!("change {} connection:StandAlone", former.key));
    }
    for kind in ["peer-device", "connection", "device", "resource"] {
        let of_kind = gone.iter().filter(|object| object.key.split(' ').next() == Some(kind));
        lines.extend(of_kind.map(|object| format!("destroy {}", object.key)));
    }
    lines
}

/// The objects that `events2` reports for a resource: the resource itself, its devices, its connection and
/// its peer devices. With `is_dump`, an unconfigured connection is included too, without a name.
fn objects(resource: &ResourceStatus, is_dump: bool) -> Vec<Object> {
    let name = &resource.name;
    let is_configured = resource.connection != ConnectionState::StandAlone;
    let has_peer = is_dump || is_configured;
    let named = if is_configured { " conn-name:peer" } else { "" };
    let peer = format!("name:{name} peer-node-id:0{named}");
    let mut all = vec![Object {
        key: format!("resource name:{name}"),
        fields: vec![
            ("role", resource.role.to_string(), FieldKind::State),
            ("suspended", status_text::suspended(resource), FieldKind::State),
            ("write-ordering", status_text::write_ordering(resource).to_owned(), FieldKind::Changed),
        ],
    }];
    if has_peer {
        let role = if is_configured { resource.peer_role } else { Role::Unknown };
        all.push(Object {
            key: format!("connection {peer}"),
            fields: vec![
                ("connection", status_text::connection_9(resource.connection), FieldKind::State),
                ("role", role.to_string(), FieldKind::State),
                ("congested", yes_no(false).to_owned(), FieldKind::Changed),
            ],
        });
    }
    all.extend(resource.devices.iter().map(|of| device(name, of)));
    all.extend(resource.devices.iter().filter(|_| has_peer).map(|of| peer_device(&peer, of)));
    all
}

fn device(name: &str, device: &DeviceStatus) -> Object {
    let mut fields = vec![("disk", device.disk.to_string(), FieldKind::State)];
    let statistics = status_text::device_statistics(device, true);
    fields.extend(statistics.into_iter().map(|(name, value)| {
        let kind = if name == "al-suspended" { FieldKind::Changed } else { FieldKind::Always };
        (name, value, kind)
    }));
    fields.push(("blocked", status_text::blocked(device).to_owned(), FieldKind::Changed));
    Object { key: format!("device name:{name} volume:{} minor:{}", device.volume, device.minor), fields }
}

fn peer_device(peer: &str, device: &DeviceStatus) -> Object {
    let suspended = status_text::resync_suspended(device).unwrap_or_else(|| "no".into());
    let mut fields = vec![
        ("replication", status_text::replication_9(device.connection), FieldKind::State),
        ("peer-disk", device.peer_disk.to_string(), FieldKind::State),
        ("resync-suspended", suspended, FieldKind::State),
    ];
    let statistics = status_text::peer_device_statistics(device, true);
    fields.extend(statistics.into_iter().map(|(name, value)| (name, value, FieldKind::Always)));
    Object { key: format!("peer-device {peer} volume:{}", device.volume), fields }
}

#[cfg(test)]
mod tests {
    use super::{FieldKind, Object, changes};

    #[test]
    fn only_differences_are_printed() {
        let of = |disk: &str, role: &str, read: &str| {
            vec![
                Object {
                    key: "resource name:r0".to_owned(),
                    fields: vec![("role", role.to_owned(), FieldKind::State)],
                },
                Object {
                    key: "device name:r0 volume:0 minor:0".to_owned(),
                    fields: vec![
                        ("disk", disk.to_owned(), FieldKind::State),
                        ("read", read.to_owned(), FieldKind::Always),
                        ("blocked", "no".to_owned(), FieldKind::Changed),
                    ],
                },
            ]
        };
        let fresh = of("Diskless", "Secondary", "0");
        assert_eq!(changes(&[], &fresh, false).len(), 2);
        assert!(changes(&fresh, &of("Diskless", "Secondary", "8"), true).is_empty());
        let later = of("UpToDate", "Secondary", "8");
        let line = "change device name:r0 volume:0 minor:0 disk:UpToDate";
        assert_eq!(changes(&fresh, &later, false), [line]);
        assert_eq!(changes(&fresh, &later, true), [format!("{line} read:8")]);
        assert_eq!(
            changes(&later, &[], false),
            ["destroy device name:r0 volume:0 minor:0", "destroy resource name:r0"]
        );
    }
}
