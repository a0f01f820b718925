//! Renders the text of /proc/drbd.
//!
//! Upstream: `drbd_seq_show` and `drbd_syncer_progress` (drbd_proc.c in 8.4.11). Version 8.3.11, from 2013,
//! has different version lines, and no line break after a progress in megabytes.

use std::fmt::{self, Write};

use drbd_format::names::{ConnectionState, DiskState, Role};

use crate::admin::ReplicationProtocol;
use crate::status::{Counters, DeviceFlags, DeviceStatus, ResourceStatus, SyncProgress, WriteOrdering};

const VERSION_8_4: &str = "version: 8.4.11 (api:1/proto:86-101)\nsrcversion: 059B1B470318F053F5077D5 \n";

const VERSION_8_3: &str = "version: 8.3.11 (api:88/proto:86-96)\nsrcversion: 71955441799F513ACA6DA60 \n";

/// The progress of a larger resync is shown in MiB instead of KiB.
const KIB_SHOWN_MAX: u64 = 4 << 20;

/// Renders the whole file, with the devices sorted by minor. `era2013` selects the format of DRBD 8.3.11.
pub fn render(resources: &[ResourceStatus], era2013: bool) -> String {
    let mut text = String::from(if era2013 { VERSION_8_3 } else { VERSION_8_4 });
    let mut devices: Vec<_> = resources.iter().flat_map(|r| r.devices.iter().map(move |d| (r, d))).collect();
    devices.sort_by_key(|(_, device)| device.minor);
    let mut expected = 0;
    for (resource, device) in devices {
        // A gap in the minor numbers shows as an empty line.
        if device.minor != expected {
            text.push('\n');
        }
        expected = device.minor.saturating_add(1);
        render_device(&mut text, resource, device, era2013).expect("writing to a String cannot fail");
    }
    text
}

fn render_device(
    out: &mut String,
    resource: &ResourceStatus,
    device: &DeviceStatus,
    era2013: bool,
) -> fmt::Result {
    let is_unconfigured = device.connection == ConnectionState::StandAlone
        && device.disk == DiskState::Diskless
        && device.role == Role::Secondary;
    if is_unconfigured {
        return writeln!(out, "{:2}: cs:Unconfigured", device.minor);
    }
    let protocol = match resource.protocol {
        Some(ReplicationProtocol::A) => 'A',
        Some(ReplicationProtocol::B) => 'B',
        Some(ReplicationProtocol::C) => 'C',
        None => ' ',
    };
    writeln!(
        out,
        "{:2}: cs:{} ro:{}/{} ds:{}/{} {protocol} {}",
        device.minor,
        device.connection,
        device.role,
        device.peer_role,
        device.disk,
        device.peer_disk,
        flags_text(device.flags),
    )?;
    render_counters(out, &device.counters)?;
    if let Some(progress) = &device.sync {
        out.push_str(&progress_text(device.connection, progress, era2013).unwrap_or_default());
    }
    Ok(())
}

fn flags_text(flags: DeviceFlags) -> String {
    let shown = |is_set: bool, letter: char| if is_set { letter } else { '-' };
    [
        if flags.io_suspended { 's' } else { 'r' },
        shown(flags.resync_after, 'a'),
        shown(flags.resync_paused_by_peer, 'p'),
        shown(flags.resync_paused_by_user, 'u'),
        // The flag for a congested backing device, which the kernel no longer reports either.
        '-',
        shown(flags.al_suspended, 's'),
    ]
    .iter()
    .collect()
}

fn render_counters(out: &mut String, counters: &Counters) -> fmt::Result {
    let write_ordering = match counters.write_ordering {
        WriteOrdering::Flush => 'f',
        WriteOrdering::Drain => 'd',
        WriteOrdering::None => 'n',
    };
    writeln!(
        out,
        "    ns:{} nr:{} dw:{} dr:{} al:{} bm:{} lo:{} pe:{} ua:{} ap:{} ep:{} wo:{write_ordering} oos:{}",
        counters.sent_kib,
        counters.received_kib,
        counters.disk_written_kib,
        counters.disk_read_kib,
        counters.al_writes,
        counters.bm_writes,
        counters.local_count,
        counters.pending,
        counters.unacked,
        counters.application_pending,
        counters.epochs,
        counters.out_of_sync_kib,
    )
}

/// Returns the label before the percentage, or `None` in states that show no progress.
fn progress_kind(connection: ConnectionState) -> Option<&'static str> {
    match connection {
        ConnectionState::SyncSource | ConnectionState::SyncTarget => Some("sync'ed"),
        ConnectionState::VerifyS | ConnectionState::VerifyT => Some("verified"),
        _ => None,
    }
}

/// Returns the progress lines of a device in resync or verify, or `None` in other states.
pub fn progress_text(connection: ConnectionState, progress: &SyncProgress, era2013: bool) -> Option<String> {
    let mut text = String::new();
    render_progress(&mut text, progress_kind(connection)?, connection, progress, era2013)
        .expect("writing to a String cannot fail");
    Some(text)
}

fn render_progress(
    out: &mut String,
    kind: &str,
    connection: ConnectionState,
    progress: &SyncProgress,
    era2013: bool,
) -> fmt::Result {
    let per_mille = per_mille_done(progress);
    let done = (per_mille / 50) as usize;
    write!(out, "\t[{}>{}] ", "=".repeat(done.saturating_sub(1)), ".".repeat(20 - done))?;
    write!(out, "{kind}:{:3}.{}% ", per_mille / 10, per_mille % 10)?;
    let left = progress.left_kib.min(progress.total_kib);
    let total = progress.total_kib;
    if total > KIB_SHOWN_MAX {
        // The kernel shifts the number of blocks.
        write!(out, "({}/{})M", left >> 12 << 2, total >> 12 << 2)?;
    } else {
        write!(out, "({left}/{total})K")?;
    }
    out.push_str(if era2013 && total > KIB_SHOWN_MAX { "" } else { "\n\t" });
    let finish_s = progress.finish_s;
    write!(out, "finish: {}:{:02}:{:02}", finish_s / 3600, finish_s % 3600 / 60, finish_s % 60)?;
    write!(out, " speed: {} ({})", grouped(progress.speed_kib_per_s), grouped(progress.average_kib_per_s))?;
    if matches!(connection, ConnectionState::SyncTarget | ConnectionState::VerifyS)
        && let Some(wanted) = progress.wanted_kib_per_s
    {
        write!(out, " want: {}", grouped(wanted))?;
    }
    let stalled = if progress.is_stalled { " (stalled)" } else { "" };
    writeln!(out, " K/sec{stalled}")
}

/// Returns the progress in thousandths, with the kernel's rounding: it counts 4 KiB blocks and shifts before
/// it divides.
fn per_mille_done(progress: &SyncProgress) -> u64 {
    let left = progress.left_kib / 4;
    let total = progress.total_kib / 4;
    if left > total {
        return if total > 0 { 0 } else { 1000 };
    }
    let shift = if total > u64::from(u32::MAX) { 16 } else { 10 };
    1000 - (left >> shift) * 1000 / (1 + (total >> shift))
}

/// Formats a number with thousands separators: `1,296`.
fn grouped(value: u64) -> String {
    if value >= 1_000_000 {
        let rest = value % 1_000_000;
        format!("{},{:03},{:03}", value / 1_000_000, rest / 1000, rest % 1000)
    } else if value >= 1000 {
        format!("{},{:03}", value / 1000, value % 1000)
    } else {
        value.to_string()
    }
}
