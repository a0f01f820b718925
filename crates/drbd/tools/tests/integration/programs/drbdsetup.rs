//! Runs the drbdsetup executable against a fake daemon, and compares its output with that of drbd-utils in
//! the same states (tests/status/README.md).

use std::path::Path;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use drbd_api::admin::{Command, Refusal, Response, StateChange};
use drbd_api::status::{Counters, DeviceFlags, DeviceStatus, ResourceStatus};
use drbd_format::names::{ConnectionState as C, DiskState, Role};

use crate::programs::fixture::{Fixture, connected, done};

const SIZE_KIB: u64 = 65_496;

struct Volume {
    connection: C,
    disks: [DiskState; 2],
    flags: DeviceFlags,
    sent_kib: u64,
    read_kib: u64,
    left_kib: u64,
}

fn volume(connection: C, disks: [DiskState; 2]) -> Volume {
    let flags = DeviceFlags::default();
    Volume { connection, disks, flags, sent_kib: 0, read_kib: 0, left_kib: SIZE_KIB }
}

fn resource(role: Role, peer_role: Role, connection: C, volumes: [Volume; 2]) -> ResourceStatus {
    let template = connected();
    let devices = volumes.into_iter().zip([(0, 3), (7, 4)]).map(|(of, (volume, minor))| DeviceStatus {
        volume,
        minor,
        role,
        peer_role,
        connection: of.connection,
        disk: of.disks[0],
        peer_disk: of.disks[1],
        size_sectors: 2 * SIZE_KIB,
        flags: of.flags,
        counters: Counters {
            sent_kib: of.sent_kib,
            disk_read_kib: of.read_kib,
            al_writes: 8,
            out_of_sync_kib: of.left_kib,
            ..Counters::default()
        },
        ..template.devices[0].clone()
    });
    ResourceStatus { role, peer_role, connection, devices: devices.collect(), ..template.clone() }
}

fn state(name: &str) -> ResourceStatus {
    const BOTH_INCONSISTENT: [DiskState; 2] = [DiskState::Inconsistent; 2];
    let second = |connection| volume(connection, BOTH_INCONSISTENT);
    match name {
        "connecting" => {
            let fresh = || Volume {
                flags: DeviceFlags { al_suspended: true, ..DeviceFlags::default() },
                ..volume(C::WFConnection, [DiskState::Inconsistent, DiskState::DUnknown])
            };
            resource(Role::Secondary, Role::Unknown, C::WFConnection, [fresh(), fresh()])
        }
        "connected" => {
            let volumes = [second(C::Connected), second(C::Connected)];
            resource(Role::Secondary, Role::Secondary, C::WFReportParams, volumes)
        }
        "paused" => {
            let first = Volume {
                flags: DeviceFlags { resync_paused_by_user: true, ..DeviceFlags::default() },
                sent_kib: 24_124,
                read_kib: 24_124,
                left_kib: 41_372,
                ..volume(C::PausedSyncS, [DiskState::UpToDate, DiskState::Inconsistent])
            };
            resource(Role::Primary, Role::Secondary, C::WFReportParams, [first, second(C::Connected)])
        }
        "standalone" => {
            let first = Volume {
                sent_kib: SIZE_KIB,
                read_kib: SIZE_KIB,
                left_kib: 0,
                ..volume(C::StandAlone, [DiskState::UpToDate, DiskState::DUnknown])
            };
            resource(Role::Secondary, Role::Unknown, C::StandAlone, [first, second(C::StandAlone)])
        }
        other => panic!("{other}"),
    }
}

#[test]
fn states_match_drbd_utils() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/status");
    let mut checked = 0;
    for name in ["connecting", "connected", "paused", "standalone"] {
        let golden = std::fs::read_to_string(directory.join(format!("{name}.txt"))).unwrap();
        let fixture = Fixture::new();
        fixture.with_daemon(
            |_| Response::Status(vec![state(name)]),
            || {
                for section in golden.split("$ ").skip(1) {
                    let (call, expected) = section.split_once('\n').unwrap();
                    let words: Vec<_> = call.split(' ').collect();
                    let printed = fixture.setup(&words);
                    assert_eq!(printed, (0, expected.to_owned(), String::new()), "{name}: {call}");
                    checked += 1;
                }
            },
        );
    }
    assert_eq!(checked, 31);
}

/// Checks drbdsetup's errors for unknown minors, resources and connections. The expected texts were captured
/// from drbdsetup-84 with nothing configured.
#[test]
fn errors_for_unknown_objects_match_drbd_utils() {
    let addresses = ["ipv4:172.16.16.104:7788", "ipv4:172.16.16.105:7788"];
    let unknown = |object: &str, code: i32| {
        let (text, detail) = match code {
            127 => ("Device minor not allocated", "unknown minor"),
            158 => ("Unknown resource", "unknown resource"),
            _ => ("Invalid configuration request", "unknown connection"),
        };
        format!("{object}: Failure: ({code}) {text}\nadditional info from kernel:\n{detail}\n")
    };
    let calls: &[(&[&str], i32, String)] = &[
        (&["show", "all"], 0, String::new()),
        (&["show"], 0, String::new()),
        (&["show", "3"], 10, unknown("3", 127)),
        (&["show", "r0"], 20, "received netlink error reply: No such device\n".into()),
        (&["status"], 0, String::new()),
        (&["status", "r0"], 10, "r0: No such resource\n".into()),
        (&["sh-status"], 0, String::new()),
        (&["role", "3"], 10, unknown("3", 127)),
        (&["3", "role"], 10, unknown("3", 127)),
        (&["down", "r0"], 0, String::new()),
        (&["del-minor", "3"], 10, unknown("3", 127)),
        (&["del-resource", "r0"], 10, unknown("r0", 158)),
        (&["primary", "3"], 10, unknown("3", 127)),
        (&["new-minor", "r0", "3", "0"], 10, unknown("??", 158)),
        (&["connect", "r0", addresses[0], addresses[1]], 10, unknown("r0", 158)),
        (&["disconnect", addresses[0], addresses[1]], 10, unknown("??", 162)),
        (&["net-options", addresses[0], addresses[1]], 10, unknown("??", 162)),
        (&["resource-options", "r0"], 10, unknown("r0", 158)),
        (&["wait-connect", "3"], 20, "error determining which timeout to use: minor not available\n".into()),
        (&["state", "3"], 10, unknown("3", 127)),
    ];
    let check = |fixture: &Fixture| {
        for (words, status, expected) in calls {
            assert_eq!(fixture.setup(words), (*status, String::new(), expected.clone()), "{words:?}");
        }
        assert_eq!(fixture.setup(&["events2", "--now"]), (0, "exists -\n".into(), String::new()));
    };
    // The output is the same without a daemon and with an empty one.
    let fixture = Fixture::new();
    check(&fixture);
    let refused = |code: i32, detail: &str| Response::Refused(Refusal { code, detail: detail.into() });
    let empty = |command: &Command| match command {
        Command::Status { resource: None } => Response::Status(Vec::new()),
        Command::Show { .. } => Response::Configuration(Vec::new()),
        _ => refused(158, "unknown resource"),
    };
    fixture.with_daemon(empty, || check(&fixture));
}

#[test]
fn devices_without_disk_and_connection_are_unconfigured() {
    let fixture = Fixture::new();
    let unused = || {
        let mut found = state("standalone");
        found.devices[0].disk = DiskState::Diskless;
        found
    };
    fixture.with_daemon(
        |_| Response::Status(vec![unused()]),
        || {
            for verb in ["role", "cstate", "dstate"] {
                assert_eq!(
                    fixture.setup(&[verb, "3"]),
                    (0, "Unconfigured\n".into(), String::new()),
                    "{verb}"
                );
            }
            let deprecated = "'drbdsetup ... state' is deprecated, use 'drbdsetup ... role' instead.\n";
            assert_eq!(fixture.setup(&["state", "3"]), (0, "Unconfigured\n".into(), deprecated.into()));
            for verb in ["show-gi", "get-gi"] {
                let message = "Device is unconfigured\n".to_owned();
                assert_eq!(fixture.setup(&[verb, "3"]), (1, String::new(), message), "{verb}");
            }
        },
    );
}

#[test]
fn del_minor_and_del_resource() {
    let fixture = Fixture::new();
    let answer = |command: &Command| match command {
        Command::Status { .. } => Response::Status(vec![state("standalone")]),
        Command::DelMinor { minor: 3 } => Response::Refused(Refusal { code: 160, detail: String::new() }),
        _ => done(),
    };
    let commands = fixture.with_daemon(answer, || {
        let configured = "3: Failure: (160) Minor still configured (down it first)\n".to_owned();
        assert_eq!(fixture.setup(&["del-minor", "3"]), (10, String::new(), configured));
        assert_eq!(fixture.setup(&["del-minor", "minor-4"]).0, 0);
        assert_eq!(fixture.setup(&["del-resource", "r0"]).0, 0);
    });
    assert_eq!(
        commands[1..],
        [Command::DelMinor { minor: 4 }, Command::DelResource { resource: "r0".into() }]
    );
}

#[test]
fn events2_follows_the_daemons_changes() {
    let fixture = Fixture::new();
    let changed = |role| {
        let status = ResourceStatus { role, ..state("standalone") };
        StateChange { resource: status.name.clone(), status: Some(status) }
    };
    let gone = StateChange { resource: "r0".into(), status: None };
    let answer = |command: &Command| match command {
        Command::Status { .. } => Response::Status(vec![state("standalone")]),
        // The first change repeats the known state; the second is new.
        Command::Follow { seen: Some(0) } => {
            let changes = [Role::Secondary, Role::Primary].map(changed).to_vec();
            Response::Changes { count: 2, changes: Some(changes) }
        }
        Command::Follow { seen: Some(2) } => {
            Response::Changes { count: 3, changes: Some(vec![gone.clone()]) }
        }
        _ => {
            std::thread::sleep(std::time::Duration::from_millis(20));
            Response::Changes { count: 3, changes: Some(Vec::new()) }
        }
    };
    fixture.with_daemon(answer, || {
        let lines = fixture.first_lines(&["events2", "r0"], 11);
        let there = lines.iter().position(|line| line == "exists -").unwrap();
        assert_eq!(
            lines[there + 1..],
            [
                "change resource name:r0 role:Primary",
                "destroy device name:r0 volume:0 minor:3",
                "destroy device name:r0 volume:7 minor:4",
                "destroy resource name:r0",
            ]
        );
    });
}

#[test]
fn wait_sync_succeeds_only_if_both_disks_are_up_to_date() {
    let syncing = (C::SyncSource, DiskState::UpToDate, DiskState::Inconsistent);
    let idle = (C::Connected, DiskState::UpToDate, DiskState::Inconsistent);
    let fixture = Fixture::new();
    for (states, status, remedy) in [
        // After `primary --force`, the resync begins only when the peer has answered.
        (&[idle, idle, syncing, (C::Connected, DiskState::UpToDate, DiskState::UpToDate)][..], 0, ""),
        (&[syncing, (C::Connected, DiskState::UpToDate, DiskState::Diskless)], 11, "`drbdadm attach`"),
        (&[syncing, (C::StandAlone, DiskState::Inconsistent, DiskState::DUnknown)], 11, "`drbdadm connect`"),
        (
            &[(C::Connected, DiskState::Inconsistent, DiskState::Inconsistent)],
            11,
            "`drbdadm primary --force`",
        ),
        (&[syncing, idle], 11, "disconnect and connect"),
    ] {
        let polls = AtomicUsize::new(0);
        let answer = |_: &Command| {
            let mut resource = connected();
            let device = &mut resource.devices[0];
            (device.connection, device.disk, device.peer_disk) =
                states[polls.fetch_add(1, Relaxed).min(states.len() - 1)];
            device.counters.out_of_sync_kib = 0;
            Response::Status(vec![resource])
        };
        fixture.with_daemon(answer, || {
            let (found, _, stderr) = fixture.setup(&["wait-sync", "7"]);
            assert!(found == status && stderr.contains(remedy), "{states:?}: {found} {stderr}");
        });
        assert!(polls.into_inner() >= states.len(), "{states:?}: it did not wait");
    }
}

#[test]
fn wait_sync_waits_for_the_resync_of_added_space() {
    let fixture = Fixture::new();
    let polls = AtomicUsize::new(0);
    let answer = |_: &Command| {
        let mut resource = connected();
        let device = &mut resource.devices[0];
        device.connection = C::Connected;
        device.disk = DiskState::UpToDate;
        device.peer_disk = DiskState::UpToDate;
        device.counters.out_of_sync_kib = if polls.fetch_add(1, Relaxed) < 4 { 1024 } else { 0 };
        Response::Status(vec![resource])
    };
    fixture.with_daemon(answer, || assert_eq!(fixture.setup(&["wait-sync", "7"]).0, 0));
    assert_eq!(polls.into_inner(), 5);
}
