//! Formats responses as XML, byte for byte as GlusterFS 10.3 does.

use gluster_api::rebalance::NodeState;
use gluster_api::{BrickStatistics, PeerStatus, ProcessRole, ProcessStatus, Volume, path_text};
use gluster_format::statistics::{OPERATIONS, Period};
use xml_escape::{Style, escape};

/// `EG_INTRNL`, the `opErrno` of any failure that only `opErrstr` describes.
const INTERNAL: u32 = 30_800;

/// `EG_NOVOL`, the `opErrno` for a missing volume.
const NO_VOLUME: u32 = 30_806;

/// `GF_CLI_TOP_READ_PERF`. This and higher rankings measure throughput.
const READ_PERF: u32 = 6;

/// A node of an XML document.
#[derive(Clone, Debug)]
pub enum Node {
    /// An XML element, given as its name and its text.
    Text(&'static str, String),
    /// An XML element, given as its name and its children.
    Group(&'static str, Vec<Node>),
    /// A line of XML that is already formatted, and is written without escaping.
    Line(String),
}

pub fn text(name: &'static str, value: impl ToString) -> Node {
    Node::Text(name, value.to_string())
}

pub fn group(name: &'static str, inside: impl IntoIterator<Item = Node>) -> Node {
    Node::Group(name, inside.into_iter().collect())
}

/// XML 1.0 cannot represent most control characters, not even as references, so they are written as `\xNN`.
fn escaped(text: &str) -> String {
    let is_unfit = |character: char| match character {
        '\t' | '\n' => false,
        '\u{fffe}' | '\u{ffff}' => true,
        _ => character.is_control(),
    };
    escape(&path_text::escape(text, is_unfit), Style::Text)
}

impl Node {
    fn write(&self, depth: usize, to: &mut String) {
        let indent = "  ".repeat(depth);
        match self {
            Self::Text(name, value) if value.is_empty() => *to += &format!("{indent}<{name}/>\n"),
            Self::Text(name, value) => *to += &format!("{indent}<{name}>{}</{name}>\n", escaped(value)),
            Self::Group(name, inside) if inside.is_empty() => *to += &format!("{indent}<{name}/>\n"),
            Self::Group(name, inside) => {
                *to += &format!("{indent}<{name}>\n");
                inside.iter().for_each(|node| node.write(depth + 1, to));
                *to += &format!("{indent}</{name}>\n");
            }
            Self::Line(line) => *to += &format!("{indent}{line}\n"),
        }
    }
}

fn document(result: i32, errno: u32, error: &str, inside: Vec<Node>) -> String {
    let mut nodes = vec![text("opRet", result), text("opErrno", errno), text("opErrstr", error)];
    nodes.extend(inside);
    let mut to = String::from("<?xml version=\"1.0\" encoding=\"UTF-8\" standalone=\"yes\"?>\n");
    group("cliOutput", nodes).write(0, &mut to);
    to
}

/// Formats the `gluster --xml` output of a successful command, with the command-specific elements `inside`.
pub fn done(inside: Vec<Node>) -> String {
    document(0, 0, "", inside)
}

/// Formats the `gluster --xml` output of a command that reports only whether it succeeded (`is_done`) and the
/// message `text`.
pub fn message(is_done: bool, text: &str) -> String {
    outcome(is_done, text, Vec::new())
}

/// Formats the `gluster --xml` output of a command: whether it succeeded (`is_done`), the message `text`, and
/// the command-specific elements `inside`.
pub fn outcome(is_done: bool, text: &str, inside: Vec<Node>) -> String {
    if is_done { document(0, 0, text, inside) } else { document(-1, INTERNAL, text, inside) }
}

/// The output of a failed command, with its `opErrno` if it has one of its own.
pub fn failure(errno: Option<u32>, text: &str) -> String {
    document(-1, errno.unwrap_or(INTERNAL), text, Vec::new())
}

/// An XML document with `cliOp` and `output` elements, which reports failure if there is a refusal.
pub fn operation_result(command: &str, output: &str, refusal: Option<&str>) -> String {
    let inside = vec![text("cliOp", command), text("output", output)];
    match refusal {
        None => done(inside),
        Some(refusal) => document(-1, INTERNAL, refusal, inside),
    }
}

/// The XML output of a successful `volume create`, `start`, `stop` or `delete`, which names the volume.
pub fn volume_result(command: &'static str, volume: &Volume) -> String {
    done(vec![group(command, [group("volume", [text("name", &volume.name), text("id", volume.id)])])])
}

/// The XML output of `volume info`. If `is_of_one` is set, the user named one volume, and an empty list
/// reports that it does not exist. Each volume comes with the number of its snapshots.
pub fn info(volumes: &[(&Volume, usize)], is_of_one: bool) -> String {
    let mut nodes: Vec<Node> =
        volumes.iter().map(|(volume, snapshots)| volume_info(volume, *snapshots)).collect();
    nodes.push(text("count", volumes.len()));
    let inside = vec![group("volInfo", [group("volumes", nodes)])];
    if is_of_one && volumes.is_empty() {
        return document(-1, NO_VOLUME, "Volume does not exist", inside);
    }
    done(inside)
}

fn volume_info(volume: &Volume, snapshots: usize) -> Node {
    /// The offset that upstream's `get_vol_type` adds for a volume of several sets.
    const DISTRIBUTED: u32 = 5;
    let has_sets = volume.is_redundant() && volume.subvolume_count() > 1;
    let number = volume.type_number() + if has_sets { DISTRIBUTED } else { 0 };
    let (disperse_count, redundancy_count) = volume.geometry.disperse_counts();
    // libxml2 writes mixed content on one line.
    let brick = |(index, brick): (usize, &gluster_api::Brick)| {
        let id = brick.server;
        let name = escaped(&brick.to_string());
        let is_arbiter = u8::from(volume.is_arbiter(index));
        Node::Line(format!(
            "<brick uuid=\"{id}\">{name}<name>{name}</name><hostUuid>{id}</hostUuid><isArbiter>{is_arbiter}</isArbiter></brick>"
        ))
    };
    let options = volume.options.iter();
    let options = options.map(|(key, value)| group("option", [text("name", key), text("value", value)]));
    group(
        "volume",
        [
            text("name", &volume.name),
            text("id", volume.id),
            text("status", volume.state as u32),
            text("statusStr", volume.state),
            text("snapshotCount", snapshots),
            text("brickCount", volume.bricks.len()),
            text("distCount", volume.subvolume_count()),
            text("replicaCount", volume.geometry.replicas()),
            text("arbiterCount", u8::from(volume.geometry.has_arbiter())),
            text("disperseCount", disperse_count),
            text("redundancyCount", redundancy_count),
            text("type", number),
            text("typeStr", volume.type_name()),
            text("transport", 0),
            group("bricks", volume.bricks.iter().enumerate().map(brick)),
            text("optCount", volume.options.len()),
            group("options", options),
        ],
    )
}

/// Selects what `volume status` shows, such as processes, disks or clients.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StatusView {
    /// The table of brick and self-heal processes, which `volume status` shows by default.
    Processes,
    /// `gluster volume status … detail`, which describes each brick's file system.
    Disks,
    /// `gluster volume status … clients`, which lists the clients connected to each brick.
    Clients,
    /// `gluster volume status … tasks`, which shows the volume's rebalance or `remove-brick`.
    Tasks,
}

/// The XML output of `volume status`, from each volume's name, processes and task.
pub fn status(volumes: &[(String, Vec<ProcessStatus>, Option<NodeState>)], view: StatusView) -> String {
    let volumes = volumes.iter().map(|(name, processes, task)| {
        let mut nodes = vec![text("volName", name)];
        if view != StatusView::Tasks {
            // A self-heal daemon has no clients and no disk.
            let shown = |status: &&ProcessStatus| {
                view == StatusView::Processes || matches!(status.role, ProcessRole::Brick(_))
            };
            let shown: Vec<&ProcessStatus> = processes.iter().filter(shown).collect();
            nodes.push(text("nodeCount", shown.len()));
            nodes.extend(shown.into_iter().map(|status| process(status, view)));
        }
        if matches!(view, StatusView::Processes | StatusView::Tasks | StatusView::Clients) {
            nodes.push(group("tasks", task.iter().map(crate::tasks::xml_summary)));
        }
        group("volume", nodes)
    });
    done(vec![group("volStatus", [group("volumes", volumes)])])
}

/// The elements with which every `node` of `volume status` begins.
pub fn process_fields(status: &ProcessStatus) -> Vec<Node> {
    let (host, path) = match &status.role {
        ProcessRole::Brick(spec) => (spec.host.as_str(), spec.path.as_str()),
        ProcessRole::SelfHeal => ("Self-heal Daemon", status.host.as_str()),
        ProcessRole::Signer => ("Bitrot Daemon", status.host.as_str()),
        ProcessRole::Scrubber => ("Scrubber Daemon", status.host.as_str()),
        ProcessRole::Quota => ("Quota Daemon", status.host.as_str()),
    };
    let port = match status.pid {
        Some(_) if status.port != 0 => status.port.to_string(),
        _ => "N/A".to_owned(),
    };
    vec![
        text("hostname", host),
        text("path", path),
        text("peerid", status.server),
        text("status", u8::from(status.pid.is_some())),
        text("port", &port),
        group("ports", [text("tcp", &port), text("rdma", "N/A")]),
        text("pid", status.pid.map_or(-1, i64::from)),
    ]
}

fn process(status: &ProcessStatus, view: StatusView) -> Node {
    let mut nodes = process_fields(status);
    if let (StatusView::Disks, Some(disk)) = (view, &status.disk) {
        nodes.extend([
            text("sizeTotal", disk.total_bytes),
            text("sizeFree", disk.free_bytes),
            text("device", &disk.device),
            text("blockSize", disk.block_bytes),
            text("mntOptions", &disk.mount_options),
            text("fsName", &disk.file_system),
            text("inodeSize", disk.inode_bytes.map_or_else(String::new, |bytes| bytes.to_string())),
            text("inodesTotal", disk.inodes),
            text("inodesFree", disk.free_inodes),
        ]);
    }
    if view == StatusView::Clients {
        let clients = status.clients.iter().map(|client| {
            group(
                "client",
                [
                    text("hostname", &client.address),
                    text("bytesRead", client.bytes_read),
                    text("bytesWrite", client.bytes_written),
                    text("opVersion", client.op_version),
                ],
            )
        });
        let count = text("clientCount", status.clients.len());
        nodes.push(group("clientsStatus", std::iter::once(count).chain(clients)));
    }
    group("node", nodes)
}

/// The XML output of `peer status`, or of `pool list` if `is_pool` is set. In the latter, the last peer is
/// `localhost`.
pub fn peers(peers: &[PeerStatus], is_pool: bool) -> String {
    let others = peers.len() - usize::from(is_pool && !peers.is_empty());
    let peers = peers.iter().enumerate().map(|(index, peer)| {
        if index == others {
            return group(
                "peer",
                [text("uuid", peer.id), text("hostname", "localhost"), text("connected", 1)],
            );
        }
        let names = peer.names.iter().map(|name| text("hostname", name));
        group(
            "peer",
            [
                text("uuid", peer.id),
                text("hostname", peer.names.first().map_or("localhost", String::as_str)),
                group("hostnames", names),
                text("connected", u8::from(peer.is_connected)),
                text("state", peer.state().0),
                text("stateStr", peer.state().1),
            ],
        )
    });
    done(vec![group("peerStatus", peers)])
}

/// The XML output of `volume get`.
pub fn options(rows: &[(String, String)]) -> String {
    let mut nodes = vec![text("count", rows.len())];
    nodes.extend(rows.iter().map(|(key, value)| group("Opt", [text("Option", key), text("Value", value)])));
    done(vec![group("volGetopts", nodes)])
}

/// The XML output of `volume profile`. `operation` is a `gf1_cli_stats_op`.
pub fn profile(
    name: &str,
    operation: u32,
    bricks: Option<&[BrickStatistics]>,
    refusal: Option<&str>,
) -> String {
    let mut nodes = vec![text("volname", name), text("profileOp", operation)];
    if let Some(bricks) = bricks {
        nodes.push(text("brickCount", bricks.len()));
        nodes.extend(bricks.iter().map(|statistics| {
            let mut nodes = vec![text("brickName", &statistics.brick)];
            if statistics.is_cleared {
                nodes.push(text("clearStats", "Cleared stats."));
            }
            nodes.extend(statistics.periods.iter().map(period_of));
            group("brick", nodes)
        }));
    }
    let inside = vec![group("volProfile", nodes)];
    match refusal {
        None => done(inside),
        Some(refusal) => document(-1, INTERNAL, refusal, inside),
    }
}

fn period_of(period: &Period) -> Node {
    let blocks = period.reads.iter().zip(&period.writes).enumerate().map(|(size, (reads, writes))| {
        let size = text("size", 1_u64 << size);
        group("block", [size, text("reads", reads), text("writes", writes)])
    });
    let calls = period.calls.iter().map(|calls| {
        let time = |name, value: f64| text(name, format!("{value:.6}"));
        group(
            "fop",
            [
                text("name", OPERATIONS.get(calls.operation).copied().unwrap_or_default()),
                text("hits", calls.count),
                time("avgLatency", calls.mean_ns),
                time("minLatency", calls.min_ns),
                time("maxLatency", calls.max_ns),
            ],
        )
    });
    group(
        if period.interval.is_some() { "intervalStats" } else { "cumulativeStats" },
        [
            group("blockStats", blocks),
            group("fopStats", calls),
            text("duration", period.duration_s),
            text("totalRead", period.read_bytes),
            text("totalWrite", period.written_bytes),
        ],
    )
}

/// The XML output of `volume top`. `ranking` is a `gf1_cli_top_op`.
pub fn top(ranking: u32, statistics: &[BrickStatistics]) -> String {
    let bricks = statistics.iter().map(|statistics| {
        let mut nodes = vec![text("name", &statistics.brick), text("members", statistics.busiest.len())];
        if let Some((now, most, most_at)) = &statistics.open_files {
            nodes.push(text("currentOpen", now));
            nodes.push(text("maxOpen", most));
            nodes.push(text("maxOpenTime", most_at));
        }
        if let Some((speed, microseconds)) = statistics.speed {
            nodes.push(text("throughput", format!("{speed:.6}")));
            nodes.push(text("timeTaken", format!("{microseconds:.6}")));
        }
        nodes.extend(statistics.busiest.iter().map(|file| {
            let mut inside = vec![text("filename", &file.path), text("count", file.value)];
            if ranking >= READ_PERF {
                inside.push(text("time", crate::text::time(file.at)));
            }
            group("file", inside)
        }));
        group("brick", nodes)
    });
    let mut nodes = vec![text("brickCount", statistics.len()), text("topOp", ranking)];
    nodes.extend(bricks);
    done(vec![group("volTop", nodes)])
}
