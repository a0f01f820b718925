//! Runs the drbdadm executable against a fake daemon.

use std::path::{Path, PathBuf};

use drbd_api::admin::{
    Command, Configuration, ConfiguredConnection, ConfiguredDisk, ConfiguredMinor, DiskOptions, MetaIndex,
    NetOptions, Refusal, ResourceOptions, Response,
};
use drbd_api::status::DeviceStatus;
use drbd_format::names::{DiskState, Role};

use crate::programs::fixture::{Fixture, connected, done};

fn names(commands: &[Command]) -> Vec<String> {
    let name =
        |command| serde_json::to_value(command).unwrap().as_object().unwrap().keys().next().unwrap().clone();
    commands.iter().map(name).collect()
}

#[test]
fn up_creates_attaches_connects_and_is_idempotent() {
    let fixture = Fixture::new();
    let (status, ..) = fixture.run(&["create-md", "r0"]);
    assert_eq!(status, 0);
    let nothing = |command: &Command| match command {
        Command::Status { .. } => Response::Status(Vec::new()),
        _ => done(),
    };
    let commands = fixture.with_daemon(nothing, || {
        let (status, _, stderr) = fixture.run(&["up", "r0"]);
        assert_eq!(
            (status, stderr.as_str()),
            (0, "r0: `unplug-watermark 130` is accepted but has no effect\n")
        );
    });
    assert_eq!(names(&commands), ["new-resource", "new-minor", "attach", "connect"]);
    let Command::Attach { minor: 7, options, .. } = &commands[2] else { panic!("{commands:?}") };
    assert_eq!(options.resync_rate_kib_per_s, 30 << 10);
    let Command::Connect { options, peer, .. } = &commands[3] else { panic!("{commands:?}") };
    assert_eq!((options.ping_int_s, peer.port()), (3, 7789));

    // `up` leaves existing objects alone, and `adjust` changes only what differs.
    let net_requested = options.clone();
    let disk_requested = disk_options_of(&commands[2]);
    let configuration = |net: NetOptions, disk: DiskOptions, path: PathBuf| Configuration {
        name: "r0".into(),
        options: ResourceOptions::default(),
        minors: vec![ConfiguredMinor {
            minor: 7,
            volume: 0,
            disk: Some(ConfiguredDisk {
                disk: path.clone(),
                meta_disk: path,
                meta_index: MetaIndex::Internal,
                options: disk,
            }),
        }],
        connection: Some(ConfiguredConnection {
            local: "127.0.0.1:7788".parse().unwrap(),
            peer: "127.0.0.1:7789".parse().unwrap(),
            options: net,
        }),
    };
    let other_net = NetOptions { ping_int_s: 4, ..net_requested.clone() };
    let other_disk = DiskOptions { al_extents: 257, ..disk_requested.clone() };
    for (net, disk, is_elsewhere, verb, expected) in [
        (&net_requested, &disk_requested, false, "up", &[][..]),
        (&net_requested, &disk_requested, false, "adjust", &[]),
        (&other_net, &disk_requested, false, "adjust", &["net-options"]),
        (&net_requested, &other_disk, false, "adjust", &["disk-options"]),
        (&other_net, &other_disk, false, "up", &[]),
        (&net_requested, &disk_requested, true, "adjust", &["detach", "attach"]),
    ] {
        let fixture = Fixture::new();
        let path = fixture.path(if is_elsewhere { "other" } else { "disk" });
        let shown = configuration(net.clone(), disk.clone(), path);
        let all = |command: &Command| match command {
            Command::Status { .. } => Response::Status(vec![connected()]),
            Command::Show { .. } => Response::Configuration(vec![shown.clone()]),
            _ => done(),
        };
        let commands = fixture.with_daemon(all, || {
            let (status, _, stderr) = fixture.run(&[verb, "all"]);
            // The fake daemon keeps reporting the device as attached, so the new attach fails.
            assert!(status == 0 || is_elsewhere, "{stderr}");
        });
        if !is_elsewhere {
            assert_eq!(names(&commands), expected, "{verb}");
        } else {
            assert_eq!(names(&commands)[..1], expected[..1], "{verb}");
        }
    }
}

fn disk_options_of(command: &Command) -> DiskOptions {
    let Command::Attach { options, .. } = command else { panic!("{command:?}") };
    options.clone()
}

#[test]
fn refusals_match_drbd_utils() {
    for (code, verb, text, status) in [
        (-2, "primary", "7: State change failed: (-2) Need access to UpToDate data\n", 17),
        (-1, "primary", "7: State change failed: (-1) Multiple primaries not allowed by config\n", 11),
        (-12, "secondary", "7: State change failed: (-12) Device is held open by someone\n", 11),
        (127, "detach", "7: Failure: (127) Device minor not allocated\n", 10),
    ] {
        // Use a new socket each time: a child that another test is forking may still hold the closed
        // listener.
        let fixture = Fixture::new();
        fixture.with_daemon(
            |_| Response::Refused(Refusal { code, detail: String::new() }),
            || {
                let call = format!("Command 'drbdsetup-84 {verb} 7' terminated with exit code {status}\n");
                assert_eq!(fixture.run(&[verb, "r0"]), (status, String::new(), format!("{text}{call}")));
            },
        );
    }
}

#[test]
fn states_are_printed_as_drbdsetup_does() {
    let fixture = Fixture::new();
    fixture.with_daemon(
        |_| Response::Status(vec![connected()]),
        || {
            for (verb, text) in [
                ("role", "Primary/Secondary\n"),
                ("cstate", "SyncSource\n"),
                ("dstate", "UpToDate/Inconsistent\n"),
                (
                    "status",
                    "r0 role:Primary\n  disk:UpToDate\n  peer role:Secondary\n    replication:SyncSource \
                     peer-disk:Inconsistent done:75.00\n\n",
                ),
            ] {
                assert_eq!(fixture.run(&[verb, "r0"]), (0, text.to_owned(), String::new()), "{verb}");
            }
            let (status, json, _) = fixture.run(&["status", "--json"]);
            let json: serde_json::Value = serde_json::from_str(&json).unwrap();
            assert_eq!(status, 0);
            assert_eq!(json[0]["devices"][0]["disk-state"], "UpToDate");
            assert_eq!(json[0]["connections"][0]["peer_devices"][0]["percent-in-sync"], 75.0);
            let (status, _, stderr) = fixture.run(&["create-md", "--force", "r0"]);
            assert!(status == 20 && stderr.starts_with("Device '7' is configured!\n"), "{stderr}");
        },
    );
}

#[test]
fn without_a_daemon_nothing_is_configured() {
    let fixture = Fixture::new();
    let call = "Command 'drbdsetup-84 role 7' terminated with exit code 10\n";
    let text = "7: Failure: (127) Device minor not allocated\nadditional info from kernel:\nunknown minor\n";
    assert_eq!(fixture.run(&["role", "r0"]), (10, String::new(), format!("{text}{call}")));
    let (status, _, stderr) = fixture.run(&["status", "r0"]);
    assert!(status == 10 && stderr.starts_with("r0: No such resource\n"), "{stderr}");
    assert_eq!(fixture.run(&["create-md", "r0"]).0, 0);
    assert_eq!(fixture.run(&["dstate", "r0"]), (0, "Inconsistent\n".into(), String::new()));
    assert!(!Path::new(&fixture.path("drbd/control.sock")).exists(), "asking starts no daemon");
}

#[test]
fn unknown_names_and_addresses_are_reported() {
    let fixture = Fixture::new();
    let (status, _, stderr) = fixture.run(&["primary", "r1"]);
    assert_eq!(status, 1);
    assert_eq!(stderr, "'r1' not defined in your config (for this host).\nDid you mean 'r0'?\n");
    let (status, _, stderr) = fixture.run(&["primary", "r0/3"]);
    assert_eq!((status, stderr.as_str()), (1, "'r0/3': resource r0 has no volume '3'; it has 0.\n"));
    let (status, _, stderr) = fixture.run(&["down", "r0/0"]);
    assert!(status == 1 && stderr.contains("operates on whole resources"), "{stderr}");

    let text = std::fs::read_to_string(fixture.path("drbd.conf")).unwrap();
    std::fs::write(fixture.path("drbd.conf"), text.replace("127.0.0.1:7788", "192.0.2.77:7788")).unwrap();
    let (status, _, stderr) = fixture.run(&["up", "r0"]);
    assert!(status == 10 && stderr.contains("IP 192.0.2.77 not found on this host"), "{stderr}");
    let section = text.lines().find(|line| line.starts_with("  on ")).unwrap();
    let node = section.split_whitespace().nth(1).unwrap();
    std::fs::write(fixture.path("drbd.conf"), text.replace(&format!("on {node} "), "on other ")).unwrap();
    let (status, _, stderr) = fixture.run(&["up", "r0"]);
    assert_eq!(status, 1);
    assert!(stderr.ends_with("It is defined for elsewhere, other.\n"), "{stderr}");
}

#[test]
fn handler_gets_the_upstream_environment_and_returns_its_status() {
    let fixture = Fixture::new();
    let text = std::fs::read_to_string(fixture.path("drbd.conf")).unwrap();
    let handlers =
        "handlers { split-brain \"env | grep ^DRBD_ | sort; exit 7\"; fence-peer \"env | grep ^DRBD_M\"; }";
    let text = text.replace("syncer {", &format!("{handlers}\n  syncer {{"));
    std::fs::write(fixture.path("drbd.conf"), text).unwrap();
    let (status, stdout, _) = fixture.run(&["split-brain", "minor-7"]);
    let directory = fixture.path("").canonicalize().unwrap();
    let expected = format!(
        "DRBD_CONF={0}/drbd.conf\nDRBD_DONT_WARN_ON_VERSION_MISMATCH=1\nDRBD_LL_DISK={1}\nDRBD_MINOR=7\nDRBD_PEER=elsewhere\nDRBD_PEERS=elsewhere\n\
         DRBD_PEER_ADDRESS=127.0.0.1\nDRBD_PEER_AF=ipv4\nDRBD_RESOURCE=r0\nDRBD_VOLUME=0\n",
        directory.display(),
        fixture.path("disk").display()
    );
    assert_eq!((status, stdout), (7, expected));
    let (status, stdout, _) = fixture.run(&["fence-peer", "r0"]);
    assert_eq!((status, stdout.as_str()), (0, "DRBD_MINOR=7\n"));
    // A handler that is not configured succeeds immediately.
    assert_eq!(fixture.run(&["pri-lost", "r0/0"]).0, 0);
    let (status, _, stderr) = fixture.run(&["pri-lost", "minor-8"]);
    assert_eq!(status, 1, "{stderr}");
}

#[test]
fn adjust_removes_unconfigured_minors_and_changes_addresses() {
    let fixture = Fixture::new();
    assert_eq!(fixture.run(&["create-md", "r0"]).0, 0);
    let running = || {
        let gone = ConfiguredMinor {
            minor: 8,
            volume: 1,
            disk: Some(ConfiguredDisk {
                disk: "/dev/sdb".into(),
                meta_disk: "/dev/sdb".into(),
                meta_index: MetaIndex::Internal,
                options: DiskOptions::default(),
            }),
        };
        Configuration {
            name: "r0".into(),
            options: ResourceOptions { on_no_data_accessible: 1, ..ResourceOptions::default() },
            minors: vec![ConfiguredMinor { minor: 7, volume: 0, disk: None }, gone],
            connection: Some(ConfiguredConnection {
                local: "127.0.0.1:7788".parse().unwrap(),
                peer: "127.0.0.1:9999".parse().unwrap(),
                options: NetOptions::default(),
            }),
        }
    };
    let daemon = |command: &Command| match command {
        Command::Status { .. } => Response::Status(Vec::new()),
        Command::Show { .. } => Response::Configuration(vec![running()]),
        _ => done(),
    };
    let expected =
        ["detach", "del-minor", "resource-options", "attach", "disconnect", "connect"].map(str::to_owned);
    let commands = fixture.with_daemon(daemon, || {
        let (status, stdout, _) = fixture.run(&["-d", "adjust", "r0"]);
        let disk = fixture.path("disk").display().to_string();
        let calls = format!(
            "drbdsetup-84 detach 8\ndrbdsetup-84 del-minor 8\ndrbdsetup-84 resource-options r0 --set-defaults\n\
             drbdmeta 7 v08 {disk} internal apply-al\ndrbdsetup-84 attach 7 {disk} {disk} internal --resync-rate=30M\n\
             drbdsetup-84 disconnect ipv4:127.0.0.1:7788 ipv4:127.0.0.1:9999\n\
             drbdsetup-84 connect r0 ipv4:127.0.0.1:7788 ipv4:127.0.0.1:7789 --unplug-watermark=130 --ping-int=3\n"
        );
        let sorted = |text: &str| text.split_whitespace().map(str::to_owned).collect::<std::collections::BTreeSet<_>>();
        assert_eq!((status, sorted(&stdout)), (0, sorted(&calls)), "{stdout}");
        assert_eq!(fixture.run(&["adjust", "r0"]).0, 0);
    });
    assert_eq!(names(&commands), expected);
    // `--skip-disk` and `--skip-net` omit the respective steps.
    let commands = fixture.with_daemon(daemon, || {
        let (status, stdout, _) = fixture.run(&["--skip-disk", "adjust-with-progress", "r0"]);
        let shown = "[\n     adjust res: r0\n    prepare net: r0\n     adjust net: r0\n]\n";
        assert_eq!((status, stdout.as_str()), (0, shown));
    });
    assert_eq!(names(&commands), ["resource-options", "disconnect", "connect"]);
    let commands =
        fixture.with_daemon(daemon, || assert_eq!(fixture.run(&["--skip-net", "adjust", "r0"]).0, 0));
    assert_eq!(names(&commands), expected[..4]);
}

#[test]
fn a_command_without_a_reply_has_an_unknown_outcome() {
    let fixture = Fixture::new();
    let server = control::Server::bind(&fixture.path("drbd/control.sock")).unwrap();
    // The daemon's thread dies with the command, which closes the connection.
    std::thread::spawn(move || {
        server.serve(|_, command: Command| -> Response { panic!("dies in {command:?}") })
    });
    let (status, _, stderr) = fixture.run(&["primary", "r0"]);
    assert_eq!(status, 20, "{stderr}");
    assert!(stderr.contains("the outcome is unknown") && stderr.contains("`drbdadm status`"), "{stderr}");
}

/// Returns a fixture whose resource has the minors 0 and 1.
fn with_two_volumes() -> Fixture {
    let fixture = Fixture::new();
    let path = fixture.path("drbd.conf");
    let text = std::fs::read_to_string(&path).unwrap();
    let volume = |number: u32| {
        format!("volume {number} {{ device minor {number}; disk /dev/d{number}; meta-disk internal; }}")
    };
    let node = text.split("  on ").nth(1).and_then(|rest| rest.split(' ').next()).unwrap();
    let hosts = format!("on {node} {{ address 127.0.0.1:7788; }} on elsewhere {{ address 127.0.0.1:7789; }}");
    std::fs::write(&path, format!("resource r0 {{ {} {} {hosts} }}", volume(0), volume(1))).unwrap();
    fixture
}

/// Answers as a daemon on which both volumes are Secondary with `disk`, and which refuses what `is_refused` selects.
fn two_volumes(disk: DiskState, is_refused: fn(&Command) -> bool) -> impl Fn(&Command) -> Response {
    move |command| match command {
        Command::Status { .. } => {
            let mut status = connected();
            let template = DeviceStatus { role: Role::Secondary, disk, ..status.devices[0].clone() };
            let device = |volume: u16| DeviceStatus { volume, minor: volume.into(), ..template.clone() };
            status.devices = vec![device(0), device(1)];
            Response::Status(vec![status])
        }
        _ if is_refused(command) => Response::Refused(Refusal { code: -2, detail: String::new() }),
        _ => done(),
    }
}

#[test]
fn a_refusal_that_is_known_in_advance_changes_no_volume() {
    let fixture = with_two_volumes();
    let is_for_second = |command: &Command| serde_json::to_string(command).unwrap().contains("\"minor\":1");
    for verb in ["primary", "detach", "invalidate", "invalidate-remote", "verify"] {
        let commands = fixture.with_daemon(two_volumes(DiskState::UpToDate, is_for_second), || {
            let (status, _, stderr) = fixture.run(&[verb, "r0"]);
            assert_eq!(status, 17, "{stderr}");
            assert!(stderr.ends_with("No volume of r0 was changed\n"), "{stderr}");
        });
        assert_eq!(names(&commands), ["check", "check"], "{verb}");
    }
}

#[test]
fn one_size_is_not_applied_to_several_volumes() {
    let fixture = with_two_volumes();
    let (status, _, stderr) = fixture.run(&["-d", "--", "--size=20M", "resize", "r0"]);
    assert!(status != 0 && stderr.contains("as in r0/0"), "{stderr}");
    assert_eq!(fixture.run(&["-d", "--", "--size=20M", "resize", "r0/1"]).0, 0);
}

#[test]
fn a_later_failure_undoes_or_names_the_changes_to_other_volumes() {
    let fixture = with_two_volumes();
    let promotes_second = |command: &Command| matches!(command, Command::Primary { minor: 1, .. });
    for (disk, last_command, ending) in [
        (DiskState::UpToDate, "secondary", "0 --force' had succeeded, and was undone\n"),
        (DiskState::Inconsistent, "primary", "0 --force' had succeeded, and is not undone\n"),
    ] {
        let commands = fixture.with_daemon(two_volumes(disk, promotes_second), || {
            let (status, _, stderr) = fixture.run(&["primary", "--force", "r0"]);
            assert_eq!(status, 17, "{stderr}");
            assert!(stderr.ends_with(ending), "{stderr}");
        });
        assert_eq!(names(&commands).last().unwrap(), last_command);
    }
}

#[test]
fn a_failed_up_names_what_it_has_set_up() {
    let fixture = Fixture::new();
    let nothing = |command: &Command| match command {
        Command::Status { .. } => Response::Status(Vec::new()),
        _ => done(),
    };
    fixture.with_daemon(nothing, || {
        let (status, _, stderr) = fixture.run(&["up", "r0"]);
        assert_eq!(status, 1, "{stderr}");
        assert!(stderr.ends_with("new-minor r0 7 0' had succeeded, and is not undone\n"), "{stderr}");
    });
}
