//! Compares the CLI's output for the pool in `captures/gluster` with what GlusterFS 10.3 printed.

#[path = "../../engine/tests/capture/mod.rs"]
mod capture;

use gluster_api::{
    Brick, BrickSpec, BrickStatistics, ClientStatus, DiskStatus, PeerStatus, ProcessRole, ProcessStatus,
    Volume, VolumeState, default_options,
};
use gluster_conf::options;
use gluster_format::statistics::{FopStats, OPERATIONS, Period};
use gluster_tools::xml::StatusView;
use gluster_tools::{text, xml};

use capture::{PATH, SERVERS, host, id};

macro_rules! captured {
    ($name:literal) => {
        include_str!(concat!("golden/", $name, ".txt"))
    };
}

fn volume() -> Volume {
    let bricks = (0..4).map(|number| Brick {
        server: id(SERVERS[number]),
        host: host(number),
        path: PATH.into(),
        id: format!("webData-client-{number}"),
        logical_volume: None,
    });
    let mut options = default_options(true);
    options.insert(0, ("auth.allow".into(), "192.168.50.*".into()));
    Volume {
        name: "webData".into(),
        id: id("d17bae8d-561f-42aa-97f2-219796e5cbde"),
        geometry: gluster_api::Geometry::replicated(2),
        bricks: bricks.collect(),
        options,
        user: String::new(),
        password: String::new(),
        task: None,
        preserved: Vec::new(),
        quota: None,
        thin_arbiter: None,
        state: VolumeState::Started,
        version: 3,
    }
}

fn peers() -> Vec<PeerStatus> {
    let peer = |number: usize| PeerStatus {
        id: id(SERVERS[number]),
        names: vec![host(number)],
        is_connected: true,
        unjoined_state: None,
    };
    [1, 2, 3, 0].map(peer).to_vec()
}

/// Test data: the cumulative `volume profile` statistics of the fourth brick of the pool captured from
/// GlusterFS.
fn statistics() -> BrickStatistics {
    let calls = [
        ("FORGET", 10868, 0.0, 0.0, 0.0),
        ("RELEASE", 11987, 0.0, 0.0, 0.0),
        ("RELEASEDIR", 4729, 0.0, 0.0, 0.0),
        ("GETXATTR", 1, 60072.0, 60072.0, 60072.0),
        ("OPENDIR", 5, 136311.4, 82438.0, 235283.0),
        ("READDIRP", 8, 659636.88, 32670.0, 3269864.0),
        ("LOOKUP", 8, 1012438.62, 104114.0, 6319742.0),
    ];
    let number = |name: &str| OPERATIONS.iter().position(|own| *own == name).expect("an operation");
    let calls = calls.map(|(name, count, mean_ns, min_ns, max_ns)| FopStats {
        operation: number(name),
        count,
        mean_ns,
        min_ns,
        max_ns,
    });
    let mut period = Period {
        duration_s: 1157,
        read_bytes: 334_172_416,
        written_bytes: 753_963_341,
        calls: calls.to_vec(),
        ..Period::default()
    };
    period.reads[1..18]
        .copy_from_slice(&[4, 1, 12, 31, 11, 21, 27, 71, 201, 282, 251, 80303, 29, 15, 18, 12, 10]);
    period.writes[1..18]
        .copy_from_slice(&[26, 2, 22, 70, 23, 43, 65, 148, 461, 619, 502, 80834, 272, 179, 78, 71, 3079]);
    BrickStatistics {
        brick: BrickSpec { host: host(3), path: PATH.into() },
        is_cleared: false,
        periods: vec![period],
        open_files: None,
        busiest: Vec::new(),
        speed: None,
    }
}

/// Test data: the processes of the volume captured from GlusterFS. The bricks come in volume order, then the
/// self-heal daemons in the captured order.
fn processes(healers: [(usize, u32); 4]) -> Vec<ProcessStatus> {
    let bricks = [(57723, 138), (58460, 82), (49672, 82), (57070, 82)];
    let free = [186_362, 186_362, 186_272, 186_272];
    let mut all: Vec<ProcessStatus> = (0..4)
        .map(|number| ProcessStatus {
            role: ProcessRole::Brick(BrickSpec { host: host(number), path: PATH.into() }),
            server: id(SERVERS[number]),
            host: host(number),
            pid: Some(bricks[number].1),
            port: bricks[number].0,
            disk: Some(DiskStatus {
                file_system: "ext4".into(),
                device: format!("/dev/loop{number}"),
                mount_options: "rw,noatime".into(),
                block_bytes: 4096,
                inode_bytes: Some(256),
                free_bytes: 3_047_809_024,
                total_bytes: 3_094_126_592,
                inodes: 196_608,
                free_inodes: free[number],
            }),
            clients: Vec::new(),
            pending_heals: None,
        })
        .collect();
    all.extend(healers.map(|(number, pid)| ProcessStatus {
        role: ProcessRole::SelfHeal,
        server: id(SERVERS[number]),
        host: if number == 0 { "localhost".into() } else { host(number) },
        pid: Some(pid),
        port: 0,
        disk: None,
        clients: Vec::new(),
        pending_heals: None,
    }));
    all
}

#[test]
fn volume_info() {
    assert_eq!(text::info(&volume(), 0, false), captured!("volume-info"));
    assert_eq!(xml::info(&[(&volume(), 0)], true), captured!("volume-info-xml"));
}

#[test]
fn volume_info_of_2013() {
    let output = text::info(&volume(), 0, true);
    assert!(output.ends_with("Options Reconfigured:\nauth.allow: 192.168.50.*\n"), "{output}");
    assert!(!output.contains("Volume ID") && !output.contains("Snapshot"), "{output}");
}

#[test]
fn volume_get_all() {
    assert_eq!(
        text::options(
            options::list(&volume().options, "all", options::Release::V10).expect("options").into_iter()
        ),
        captured!("volume-get-all")
    );
}

#[test]
fn volume_status() {
    let listed = processes([(0, 155), (2, 99), (3, 99), (1, 99)]);
    let output = text::status("webData", &listed) + " \n" + &text::tasks("webData", None);
    assert_eq!(output, captured!("volume-status"));
    assert_eq!(text::detail("webData", &listed), captured!("volume-status-detail"));
    let listed = processes([(0, 155), (3, 99), (2, 99), (1, 99)]);
    assert_eq!(
        xml::status(&[("webData".into(), listed, None)], StatusView::Processes),
        captured!("volume-status-xml")
    );
}

#[test]
fn clients_of_a_volume() {
    // The client list comes from the capture, so only the layout is tested.
    let captured = captured!("volume-status-clients");
    let mut bricks = captured.split("Brick : ").skip(1);
    let mut listed = processes([(0, 155), (2, 99), (3, 99), (1, 99)]);
    for status in listed.iter_mut().filter(|status| matches!(status.role, ProcessRole::Brick(_))) {
        let rows = bricks.next().expect("a brick").lines().skip(4).take_while(|line| !line.starts_with('-'));
        status.clients = rows
            .map(|row| {
                let cells: Vec<&str> = row.split_whitespace().collect();
                let number = |place: usize| cells[place].parse::<u64>().expect("a number");
                ClientStatus {
                    address: cells[0].to_owned(),
                    bytes_read: number(1),
                    bytes_written: number(2),
                    op_version: number(3) as u32,
                }
            })
            .collect();
    }
    assert_eq!(text::clients("webData", &listed), captured);
}

#[test]
fn servers() {
    let all = peers();
    assert_eq!(text::pool(&all), captured!("pool-list"));
    assert_eq!(text::peers(&all[..3]), captured!("peer-status"));
    assert_eq!(xml::peers(&all[..3], false), captured!("peer-status-xml"));
}

#[test]
fn volume_profile_info() {
    assert_eq!(text::profile(&statistics()), captured!("volume-profile-info"));
}
