//! Block I/O workloads, run with fio.

use std::process::Command;

use anyhow::Context;
use serde::Serialize;
use serde_json::Value;

use crate::program::output;

/// The size of the part of each benchmarked device that fio reads and writes.
pub const REGION_MIB: u32 = 512;

/// An fio workload: access pattern, block size and queue depth.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
pub struct Workload {
    /// The fio workload's label in the benchmark report.
    pub name: &'static str,
    rw: &'static str,
    block_kib: u32,
    depth: u32,
}

/// All workloads in running order: reads while the page cache is warm, then writes after it is dropped.
pub const WORKLOADS: &[Workload] = &[READ_1, READ_32, BIG_READ, WRITE_1, WRITE_32, BIG_WRITE];

/// An fio workload of random 4 KiB writes at queue depth 16, for slow machines such as User Mode Linux.
pub const WRITE_16: Workload =
    Workload { name: "4 KiB random write, depth 16", rw: "randwrite", block_kib: 4, depth: 16 };

/// Random writes, one at a time, which measure latency.
pub const WRITE_1: Workload =
    Workload { name: "4 KiB random write, depth 1", rw: "randwrite", block_kib: 4, depth: 1 };
/// Random writes at a high queue depth.
pub const WRITE_32: Workload =
    Workload { name: "4 KiB random write, depth 32", rw: "randwrite", block_kib: 4, depth: 32 };
/// Random reads at a moderate queue depth.
pub const READ_16: Workload =
    Workload { name: "4 KiB random read, depth 16", rw: "randread", block_kib: 4, depth: 16 };
const READ_1: Workload =
    Workload { name: "4 KiB random read, depth 1", rw: "randread", block_kib: 4, depth: 1 };
const READ_32: Workload =
    Workload { name: "4 KiB random read, depth 32", rw: "randread", block_kib: 4, depth: 32 };
/// Large sequential writes, as when copying a file to the disk.
pub const BIG_WRITE: Workload =
    Workload { name: "1 MiB sequential write, depth 4", rw: "write", block_kib: 1024, depth: 4 };
/// Large sequential reads, as when copying a file from the disk.
pub const BIG_READ: Workload =
    Workload { name: "1 MiB sequential read, depth 4", rw: "read", block_kib: 1024, depth: 4 };

/// The results of one fio run.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Measured {
    pub iops: f64,
    pub mib_per_s: f64,
    /// The median completion latency, in microseconds.
    pub latency_us: f64,
}

/// The target of an fio run.
#[derive(Clone, Debug)]
pub enum Target {
    /// A file or block device, with direct I/O.
    Path(String),
    /// An NBD export on a Unix socket.
    Nbd { socket: String, export: String },
}

fn arguments(target: &Target, workload: Workload) -> Vec<String> {
    let mut arguments = vec![
        "--name=bench".to_owned(),
        format!("--rw={}", workload.rw),
        format!("--bs={}k", workload.block_kib),
        format!("--iodepth={}", workload.depth),
        format!("--size={REGION_MIB}m"),
        "--randrepeat=0".to_owned(),
        "--norandommap".to_owned(),
        "--output-format=json".to_owned(),
    ];
    match target {
        Target::Path(path) => {
            arguments.extend([format!("--filename={path}"), "--ioengine=libaio".into(), "--direct=1".into()]);
        }
        Target::Nbd { socket, export } => {
            arguments
                .extend(["--ioengine=nbd".into(), format!("--uri=nbd+unix:///{export}?socket={socket}")]);
        }
    }
    arguments
}

/// Runs a workload for `seconds`. `start` returns the command to which fio's arguments are appended.
pub fn measure(
    start: &dyn Fn() -> Command,
    target: &Target,
    workload: Workload,
    seconds: u32,
) -> anyhow::Result<Measured> {
    parse_report(&output(start().args(run_arguments(target, workload, seconds)))?, workload)
}

/// Returns fio's arguments for a run of `seconds`.
pub fn run_arguments(target: &Target, workload: Workload, seconds: u32) -> Vec<String> {
    let mut arguments = arguments(target, workload);
    arguments.extend(["--time_based".to_owned(), format!("--runtime={seconds}")]);
    arguments
}

/// Parses fio's JSON report of a run.
pub fn parse_report(text: &str, workload: Workload) -> anyhow::Result<Measured> {
    measured(text, workload.rw.ends_with("read"))
        .with_context(|| format!("fio's answer to {}", workload.name))
}

/// Writes fio's whole test region once, so that no blocks have to be allocated during a measurement. `start`
/// returns the command to which fio's arguments are appended.
pub fn prepare(start: &dyn Fn() -> Command, target: &Target) -> anyhow::Result<()> {
    output(start().args(fill_arguments(target))).map(drop)
}

/// Returns fio's arguments for writing its whole test region once.
pub fn fill_arguments(target: &Target) -> Vec<String> {
    arguments(target, Workload { name: "fill", rw: "write", block_kib: 1024, depth: 4 })
}

fn measured(text: &str, reads: bool) -> anyhow::Result<Measured> {
    // Warnings may precede the JSON.
    let json = text.find('{').map(|at| &text[at..]).context("no JSON")?;
    let report: Value = serde_json::from_str(json)?;
    let job = &report["jobs"][0][if reads { "read" } else { "write" }];
    let number = |value: &Value| value.as_f64().context("a number");
    Ok(Measured {
        iops: number(&job["iops"])?,
        mib_per_s: number(&job["bw_bytes"])? / f64::from(1 << 20),
        latency_us: number(&job["clat_ns"]["percentile"]["50.000000"])? / 1000.0,
    })
}

#[cfg(test)]
mod tests {
    use super::{Measured, measured};

    #[test]
    fn fio_3_33() {
        let text = r#"fio: a note on stderr that landed here
{ "fio version" : "fio-3.33", "jobs" : [ { "jobname" : "bench",
  "read" : { "iops" : 0.0, "bw_bytes" : 0, "clat_ns" : { } },
  "write" : { "iops" : 1024.5, "bw_bytes" : 4194304, "clat_ns" : { "percentile" : { "50.000000" : 25500 } } } } ] }"#;
        let expected = Measured { iops: 1024.5, mib_per_s: 4.0, latency_us: 25.5 };
        assert_eq!(measured(text, false).ok(), Some(expected));
        assert!(measured(text, true).is_err());
        assert!(measured("nothing", false).is_err());
    }
}
