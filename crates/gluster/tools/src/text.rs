//! Formats responses as text, byte for byte as GlusterFS 10.3 does.

use std::fmt::Write as _;

use gluster_api::rebalance::NodeState;
use gluster_api::{
    BrickStatistics, Geometry, PeerStatus, ProcessRole, ProcessStatus, Volume, default_options,
};
use gluster_format::statistics::{FopStats, OPERATIONS, Period};

/// The width of the first column of `volume status` (`CLI_VOL_STATUS_BRICK_LEN`).
const BRICK_COLUMNS: usize = 43;

/// The number of block sizes per row of the profile histogram.
const SIZES_PER_LINE: usize = 3;

/// A separator of length `CLI_BRICK_STATUS_LINE_LEN`.
const RULE: &str = "------------------------------------------------------------------------------";

fn count(volume: &Volume) -> String {
    let bricks = volume.bricks.len();
    let sets = volume.subvolume_count();
    let (size, extra) = match volume.geometry {
        Geometry::Replicated { replicas: ..=1, .. } => return bricks.to_string(),
        Geometry::Replicated { replicas, has_arbiter: false } => {
            return format!("{sets} x {replicas} = {bricks}");
        }
        Geometry::Replicated { replicas, has_arbiter: true } => (replicas, 1),
        Geometry::Dispersed { disperse_count, redundancy_count } => (disperse_count, redundancy_count),
    };
    format!("{sets} x ({} + {extra}) = {bricks}", size.saturating_sub(extra))
}

/// Formats `volume info` for one volume. The 2013 form omits the volume id and the default options.
pub fn info(volume: &Volume, snapshots: usize, is_era_2013: bool) -> String {
    let mut text = format!(" \nVolume Name: {}\nType: {}\n", volume.name, volume.type_name());
    if !is_era_2013 {
        let _ = writeln!(text, "Volume ID: {}", volume.id);
    }
    let _ = writeln!(text, "Status: {}", volume.state);
    if !is_era_2013 {
        let _ = writeln!(text, "Snapshot Count: {snapshots}");
    }
    let _ = writeln!(text, "Number of Bricks: {}\nTransport-type: tcp\nBricks:", count(volume));
    for (index, brick) in volume.bricks.iter().enumerate() {
        let arbiter = if volume.is_arbiter(index) { " (arbiter)" } else { "" };
        let _ = writeln!(text, "Brick{}: {brick}{arbiter}", index + 1);
    }
    if let Some(thin_arbiter) = &volume.thin_arbiter {
        let _ = writeln!(text, "Thin-arbiter-path: {thin_arbiter}");
    }
    let standard = if is_era_2013 { default_options(volume.is_replicated()) } else { Vec::new() };
    let mut options = volume.options.iter().filter(|option| !standard.contains(option)).peekable();
    if options.peek().is_some() {
        text += "Options Reconfigured:\n";
    }
    for (key, value) in options {
        let _ = writeln!(text, "{key}: {value}");
    }
    text
}

/// Formats the table of `volume get`.
pub fn options(rows: impl Iterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> String {
    let head =
        [("Option", "Value"), ("------", "-----")].map(|(key, value)| format!("{key:<40} {value:<39}\n"));
    let rows = rows.map(|(key, value)| format!("{:<40} {:<39}\n", key.as_ref(), value.as_ref()));
    head.into_iter().chain(rows).collect()
}

/// Formats `peer status`. `peers` must exclude the local server.
pub fn peers(peers: &[PeerStatus]) -> String {
    let mut text = format!("Number of Peers: {}\n", peers.len());
    for peer in peers {
        let connected = if peer.is_connected { "Connected" } else { "Disconnected" };
        let name = peer.names.first().map_or("", String::as_str);
        let _ =
            writeln!(text, "\nHostname: {name}\nUuid: {}\nState: {} ({connected})", peer.id, peer.state().1);
        if peer.names.len() > 1 {
            let _ = writeln!(text, "Other names:\n{}", peer.names[1..].join("\n"));
        }
    }
    text
}

/// Formats `pool list`. The last peer is shown as `localhost`.
pub fn pool(peers: &[PeerStatus]) -> String {
    let named = |index: usize, peer: &PeerStatus| match peer.names.first() {
        Some(name) if index + 1 < peers.len() => name.clone(),
        _ => "localhost".to_owned(),
    };
    let rows: Vec<(String, &PeerStatus)> =
        peers.iter().enumerate().map(|(index, peer)| (named(index, peer), peer)).collect();
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or_default().max("Hostname".len());
    let mut text = format!("UUID\t\t\t\t\t{:<width$}\tState\n", "Hostname");
    for (name, peer) in rows {
        let connected = if peer.is_connected { "Connected" } else { "Disconnected" };
        let _ = writeln!(text, "{}\t{name:<width$}\t{connected} ", peer.id);
    }
    text
}

/// The label of a process in `volume status`.
pub fn process(status: &ProcessStatus) -> String {
    match &status.role {
        ProcessRole::Brick(spec) => format!("Brick {spec}"),
        ProcessRole::SelfHeal => format!("Self-heal Daemon on {}", status.host),
        ProcessRole::Signer => format!("Bitrot Daemon on {}", status.host),
        ProcessRole::Scrubber => format!("Scrubber Daemon on {}", status.host),
        ProcessRole::Quota => format!("Quota Daemon on {}", status.host),
    }
}

/// Formats the process table of `volume status`.
pub fn status(name: &str, processes: &[ProcessStatus]) -> String {
    let mut text = format!(
        "Status of volume: {name}\n{:<BRICK_COLUMNS$} TCP Port  RDMA Port  Online  Pid\n{RULE}\n",
        "Gluster process"
    );
    for status in processes {
        let whole = process(status);
        let mut rest = whole.as_str();
        while let Some((line, after)) =
            rest.split_at_checked(BRICK_COLUMNS).filter(|(_, after)| !after.is_empty())
        {
            let _ = writeln!(text, "{line}");
            rest = after;
        }
        let (port, rdma) = match status.pid {
            Some(_) if status.port != 0 => (status.port.to_string(), "0"),
            _ => ("N/A".to_owned(), "N/A"),
        };
        let online = if status.pid.is_some() { 'Y' } else { 'N' };
        let pid = status.pid.map_or_else(|| "N/A".to_owned(), |pid| pid.to_string());
        let _ = writeln!(text, "{rest:<BRICK_COLUMNS$} {port:<10}{rdma:<11}{online:<8}{pid:<5}");
    }
    text
}

/// Formats `volume status … tasks`: the rebalance or `remove-brick`, if any.
pub fn tasks(name: &str, task: Option<&NodeState>) -> String {
    let task = task.map_or_else(|| "There are no active volume tasks\n".to_owned(), crate::tasks::summary);
    format!("Task Status of Volume {name}\n{RULE}\n{task} \n")
}

/// Formats `volume status … clients`: each brick's connections.
pub fn clients(name: &str, processes: &[ProcessStatus]) -> String {
    const RULE: &str = "----------------------------------------------";
    let mut text = format!("Client connections for volume {name}\n");
    for status in processes.iter().filter(|status| matches!(status.role, ProcessRole::Brick(_))) {
        let _ = writeln!(text, "{RULE}\n{}", process(status).replacen(' ', " : ", 1));
        if status.pid.is_none() {
            text += "Brick is offline\n";
            continue;
        }
        let _ = writeln!(text, "Clients connected : {}", status.clients.len());
        let mut row = |cells: [&str; 4]| {
            let [address, read, written, version] = cells;
            let _ = writeln!(text, "{address:<48} {read:>15} {written:>15} {version:>15}");
        };
        if !status.clients.is_empty() {
            row(["Hostname", "BytesRead", "BytesWritten", "OpVersion"]);
            row(["--------", "---------", "------------", "---------"]);
        }
        for client in &status.clients {
            let numbers = [client.bytes_read, client.bytes_written, client.op_version.into()];
            let [read, written, version] = numbers.map(|number| number.to_string());
            row([&client.address, &read, &written, &version]);
        }
    }
    text + RULE + "\n"
}

/// Formats `volume status … detail`: each brick and its file system.
pub fn detail(name: &str, processes: &[ProcessStatus]) -> String {
    let mut text = format!("Status of volume: {name}\n");
    for status in processes.iter().filter(|status| matches!(status.role, ProcessRole::Brick(_))) {
        let disk = status.disk.clone().unwrap_or_default();
        let is_online = status.pid.is_some();
        let known = status.disk.is_some();
        let or_none = |is_known: bool, value: String| if is_known { value } else { "N/A".to_owned() };
        let rows = [
            ("Brick", process(status)),
            ("TCP Port", or_none(is_online, status.port.to_string())),
            ("RDMA Port", or_none(is_online, "0".to_owned())),
            ("Online", if is_online { "Y" } else { "N" }.to_owned()),
            ("Pid", status.pid.map_or_else(|| "N/A".to_owned(), |pid| pid.to_string())),
            ("File System", or_none(known, disk.file_system)),
            ("Device", or_none(known, disk.device)),
            ("Mount Options", or_none(known, disk.mount_options)),
            ("Inode Size", disk.inode_bytes.map_or_else(|| "N/A".to_owned(), |bytes| bytes.to_string())),
            ("Disk Space Free", or_none(known, human(disk.free_bytes))),
            ("Total Disk Space", or_none(known, human(disk.total_bytes))),
            ("Inode Count", or_none(disk.inodes > 0, disk.inodes.to_string())),
            ("Free Inodes", or_none(disk.inodes > 0, disk.free_inodes.to_string())),
        ];
        let _ = writeln!(text, "{RULE}");
        for (key, value) in rows {
            let _ = writeln!(text, "{key:<20} : {value:<20}");
        }
    }
    text + " \n"
}

/// Formats a size with a binary unit, like `gf_uint64_2human_readable`.
pub(crate) fn human(bytes: u64) -> String {
    let units = [("PB", 50), ("TB", 40), ("GB", 30), ("MB", 20), ("KB", 10)];
    match units.iter().find(|(_, power)| bytes >> power > 0) {
        Some((unit, power)) => format!("{:.1}{unit}", bytes as f64 / (1_u64 << power) as f64),
        None => format!("{bytes}Bytes"),
    }
}

/// Formats `volume profile … info` for one brick.
pub fn profile(statistics: &BrickStatistics) -> String {
    let title = format!("Brick: {}", statistics.brick);
    let mut text = format!("{title}\n{}\n", "-".repeat(title.len()));
    if statistics.is_cleared {
        text += "Cleared stats.\n";
    }
    statistics.periods.iter().for_each(|period| write_period(period, &mut text));
    text
}

fn write_period(period: &Period, text: &mut String) {
    let _ = match period.interval {
        None => writeln!(text, "Cumulative Stats:"),
        Some(number) => writeln!(text, "Interval {number} Stats:"),
    };
    let counts = period.reads.iter().zip(&period.writes).enumerate();
    let used: Vec<(usize, u64, u64)> = counts
        .filter(|(_, (reads, writes))| (**reads, **writes) != (0, 0))
        .map(|(size, (reads, writes))| (size, *reads, *writes))
        .collect();
    for line in used.chunks(SIZES_PER_LINE) {
        let column = |title: &str, cell: &dyn Fn(&(usize, u64, u64)) -> String| {
            let cells: String = line.iter().map(cell).collect();
            format!("{title:>14}{cells}\n")
        };
        *text += &column("Block Size:", &|(size, ..)| format!("{:>19}b+ ", 1_u64 << size));
        *text += &column("No. of Reads:", &|(_, reads, _)| format!("{reads:>21} "));
        *text += &column("No. of Writes:", &|(.., writes)| format!("{writes:>21} "));
        if line.len() == SIZES_PER_LINE {
            *text += " \n";
        }
    }
    let share = |calls: &FopStats| calls.mean_ns * calls.count as f64;
    let total: f64 = period.calls.iter().map(share).sum();
    let mut calls: Vec<_> = period.calls.iter().collect();
    calls.sort_by(|a, b| share(a).total_cmp(&share(b)));
    if !calls.is_empty() {
        for [a, b, c, d, e, f] in [
            ["%-latency", "Avg-latency", "Min-Latency", "Max-Latency", "No. of calls", "Fop"],
            ["---------", "-----------", "-----------", "-----------", "------------", "----"],
        ] {
            let _ = writeln!(text, "{a:>10} {b:>13} {c:>13} {d:>13} {e:>14} {f:>11}");
        }
    }
    for of in calls {
        let percent = if total > 0.0 { 100.0 * share(of) / total } else { 0.0 };
        let name = OPERATIONS.get(of.operation).copied().unwrap_or_default();
        let _ = writeln!(
            text,
            "{percent:>10.2} {:>10.2} ns {:>10.2} ns {:>10.2} ns {:>14} {name:>11}",
            of.mean_ns, of.min_ns, of.max_ns, of.count
        );
    }
    for (name, count) in &period.upcalls {
        let _ =
            writeln!(text, "{0:>10.2} {0:>10.2} ns {0:>10.2} ns {0:>10.2} ns {count:>14} {name:>11}", 0.0);
    }
    let _ = write!(
        text,
        " \n{:>12}: {} seconds\n{:>12}: {} bytes\n{:>12}: {} bytes\n \n",
        "Duration", period.duration_s, "Data Read", period.read_bytes, "Data Written", period.written_bytes
    );
}

/// Formats `volume top` for one brick. `is_speed` selects the columns of `read-perf` and `write-perf`.
pub fn top(statistics: &BrickStatistics, is_speed: bool) -> String {
    if statistics.is_cleared {
        return format!("Cleared stats for brick {}\n", statistics.brick);
    }
    let mut text = format!("Brick: {}\n", statistics.brick);
    if let Some((now, most, most_at)) = &statistics.open_files {
        let _ = writeln!(text, "Current open fds: {now}, Max open fds: {most}, Max openfd time: {most_at}");
    }
    if let Some((speed, microseconds)) = statistics.speed {
        let _ = writeln!(text, "Throughput {speed:.2} MBps time {:.4} secs", microseconds / 1e6);
    }
    let mut row = |speed: &str, path: &str, time: &str| {
        let _ = writeln!(text, "{speed:>4} {path:<47} {time:<26}");
    };
    if is_speed && !statistics.busiest.is_empty() {
        row("MBps", "Filename", "Time");
        row("====", "========", "====");
        for file in &statistics.busiest {
            let end = file.path.char_indices().rev().nth(43).map_or(0, |(offset, _)| offset);
            let path =
                if file.path.len() < 47 { file.path.clone() } else { format!("...{}", &file.path[end..]) };
            row(&file.value.to_string(), &path, &time(file.at));
        }
        return text;
    }
    if !statistics.busiest.is_empty() {
        text += "Count\t\tfilename\n=======================\n";
    }
    statistics.busiest.iter().for_each(|file| text += &format!("{}\t\t{}\n", file.value, file.path));
    text
}

/// Formats seconds and microseconds since the epoch as upstream's UTC timestamp.
pub fn time((seconds, microseconds): (i64, i64)) -> String {
    let at = jiff::Timestamp::from_second(seconds).unwrap_or_default();
    format!("{}.{microseconds:06}", at.strftime("%F %T +0000"))
}
