//! `bench uml` and `bench qemu`: compare the kernel's DRBD with Lockstep's, alternating on the same two nodes and
//! disks.

use interop::drbd_node::DrbdNode;
use interop::uml::Emulator;

use crate::Effort;
use crate::fio::{self, Target, WRITE_16};
use crate::guest_pair::{Implementation, Pair};
use crate::report::{Ratio, Report, Row};

const RAW: &str = "raw disk";
const KERNEL_C: &str = "kernel, C";
const OURS_C: &str = "ours, C";
const OURS_NBD_C: &str = "ours NBD, C";
const KERNEL_A: &str = "kernel, A";
const OURS_A: &str = "ours, A";
const OURS_NBD_A: &str = "ours NBD, A";
const OURS_UBLK_C: &str = "ours ublk, C";
const OURS_UBLK_A: &str = "ours ublk, A";

const RATIOS: &[Ratio] = &[
    Ratio { of: KERNEL_C, to: RAW, goals: &[] },
    Ratio { of: OURS_C, to: KERNEL_C, goals: &[(WRITE_16, 1.0)] },
    Ratio { of: OURS_UBLK_C, to: KERNEL_C, goals: &[(WRITE_16, 1.0)] },
    Ratio { of: OURS_NBD_C, to: KERNEL_C, goals: &[] },
    Ratio { of: KERNEL_A, to: RAW, goals: &[] },
    Ratio { of: OURS_A, to: KERNEL_A, goals: &[] },
    Ratio { of: OURS_UBLK_A, to: KERNEL_A, goals: &[] },
    Ratio { of: OURS_NBD_A, to: KERNEL_A, goals: &[] },
];

/// Measures random writes on the raw disk and on both implementations, with protocols C and A.
pub fn run(effort: Effort, emulator: Emulator) -> anyhow::Result<Report> {
    Ok(Report { ratios: RATIOS, rows: rows(effort, emulator)?, ..Report::new(effort.seconds) })
}

fn rows(effort: Effort, emulator: Emulator) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    let device = Target::Path("/dev/drbd0".to_owned());
    let mut pair = Pair::boot(emulator, &format!("fio {}", fio::fill_arguments(&device).join(" ")))?;
    let nbd = Target::Nbd { socket: "/run/lockstep/drbd/drbd0.nbd".to_owned(), export: "drbd0".to_owned() };
    for round in 0..effort.rounds {
        let mut measure = |pair: &mut Pair, contender, subject: &Target| -> anyhow::Result<()> {
            let words = fio::run_arguments(subject, WRITE_16, effort.seconds).join(" ");
            let text = pair.primary().run(&format!("fio {words}"))?;
            let measured = fio::parse_report(&text, WRITE_16)?;
            eprintln!("round {} {}: {contender} {:.0} /s", round + 1, WRITE_16.name, measured.iops);
            rows.push(Row { contender, work: WRITE_16.name, round, measured });
            Ok(())
        };
        measure(&mut pair, RAW, &Target::Path("/dev/ubda".to_owned()))?;
        for (protocol, kernel, ours, ours_nbd, ours_ublk) in [
            ('C', KERNEL_C, OURS_C, OURS_NBD_C, OURS_UBLK_C),
            ('A', KERNEL_A, OURS_A, OURS_NBD_A, OURS_UBLK_A),
        ] {
            pair.up(Implementation::Kernel, protocol)?;
            measure(&mut pair, kernel, &device)?;
            pair.down(Implementation::Kernel)?;
            pair.up(Implementation::Ours("loop"), protocol)?;
            measure(&mut pair, ours, &device)?;
            measure(&mut pair, ours_nbd, &nbd)?;
            pair.down(Implementation::Ours("loop"))?;
            if emulator == Emulator::Qemu {
                pair.up(Implementation::Ours("ublk"), protocol)?;
                measure(&mut pair, ours_ublk, &device)?;
                pair.down(Implementation::Ours("ublk"))?;
            }
        }
    }
    Ok(rows)
}
