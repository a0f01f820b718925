//! The progress, debugging and summary output of `mkfs.gfs2`.

use std::io::{IsTerminal, Write, stdout};
use std::time::{Duration, Instant};

use gfs2_format::rgrp_plan::Stripe;
use uuid::Uuid;

use super::Options;
use crate::make::{Image, NewFileSystem, Step};

/// The interval between updates of the progress counter.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// Prints a heading for each stage of mkfs and, on a terminal, a progress counter.
pub struct Progress {
    is_quiet: bool,
    is_terminal: bool,
    journals: u64,
    groups: u64,
    /// The heading of the mkfs stage in progress, and when its progress counter was last printed.
    current: Option<(&'static str, Option<Instant>)>,
}

impl Progress {
    pub fn new(image: &Image, journals: u32, is_quiet: bool) -> Self {
        let journals = u64::from(journals);
        Self {
            is_quiet,
            is_terminal: stdout().is_terminal(),
            journals,
            groups: image.groups(),
            current: None,
        }
    }

    /// Updates the progress output of `mkfs.gfs2` when it begins `step`, such as writing a journal or a
    /// resource group.
    pub fn start_step(&mut self, step: Step) {
        let (heading, count) = match step {
            Step::Journal(number) => ("Adding journals: ", Some((number + 1, self.journals))),
            Step::Group(number) => ("Building resource groups: ", Some((number, self.groups))),
            Step::SystemFiles => ("Creating quota file: ", None),
            Step::Superblock => ("Writing superblock and syncing: ", None),
        };
        if self.is_quiet {
            return;
        }
        if self.current.is_none_or(|(current, _)| current != heading) {
            self.done();
            print!("{heading}");
            self.current = Some((heading, None));
        }
        let since = self.current.and_then(|(_, since)| since);
        if let Some((number, of)) = count
            && self.is_terminal
            && since.is_none_or(|since| since.elapsed() >= UPDATE_INTERVAL)
        {
            let text = format!("[{number:>width$}/{of}]", width = of.to_string().len());
            print!("{text}{}", "\u{8}".repeat(text.len()));
            self.current = Some((heading, Some(Instant::now())));
        }
        // Progress output is not essential, so ignore a failure.
        let _ = stdout().flush();
    }

    /// Ends the progress line of the current `mkfs.gfs2` stage, if there is one, by erasing its counter and
    /// printing "Done".
    pub fn done(&mut self) {
        let Some((_, counted)) = self.current.take() else { return };
        if counted.is_some() {
            let width = 2 * self.groups.max(self.journals).to_string().len() + 3;
            print!("{}{}", " ".repeat(width), "\u{8}".repeat(width));
        }
        println!("Done");
    }
}

/// Prints the effective parameters, for `-D`.
pub fn options(options: &Options, wanted: &NewFileSystem) {
    println!("File system options:");
    println!("  bsize = {}", wanted.block.bytes());
    println!("  qcsize = {}", wanted.quota_change_mib);
    println!("  jsize = {}", wanted.journal_mib);
    println!("  journals = {}", wanted.journals);
    println!("  proto = {}", wanted.lock_proto);
    println!("  table = {}", wanted.lock_table);
    println!("  rgsize = {}", wanted.group_mib);
    println!("  fssize = {}", options.blocks.unwrap_or_default());
    println!("  sunit = {}", options.extended.stripe_unit_bytes.unwrap_or_default());
    println!("  swidth = {}", options.extended.stripe_width_bytes.unwrap_or_default());
    println!("  format = {}", wanted.format);
    match wanted.stripe {
        Stripe { width: 0, .. } => println!("  rgrp align = (disabled)"),
        Stripe { width, unit } => println!("  rgrp align = {width}+{unit} blocks"),
    }
}

/// Prints the `rindex` entry of each resource group, for `-D`.
pub fn groups(image: &Image) {
    for entry in (0..image.groups()).filter_map(|index| image.group(index)).map(|group| group.entry) {
        println!(
            "  ri_addr: {}  ri_length: {}  ri_data0: {}  ri_data: {}  ri_bitbytes: {}",
            entry.addr, entry.length, entry.data0, entry.data, entry.bitmap_bytes
        );
    }
}

/// Formats a size in GB with two decimals. Uses single precision, to round like upstream.
pub fn gigabytes(bytes: f32) -> String {
    format!("{:.2} GB", bytes / (1 << 30) as f32)
}

/// Prints the summary of the new file system.
pub fn results(options: &Options, wanted: &NewFileSystem, image: &Image, device_bytes: u64) {
    let block_bytes = wanted.block.bytes() as u64;
    let device_blocks = device_bytes / block_bytes;
    let blocks = image.blocks();
    let of_blocks = block_bytes as f32;
    let size = gigabytes(device_bytes as f32);
    let file_system = gigabytes(blocks as f32 * of_blocks);
    for (what, value) in [
        ("Device:", options.device.display().to_string()),
        ("Block size:", block_bytes.to_string()),
        ("Device size:", format!("{size} ({device_blocks} blocks)")),
        ("Filesystem size:", format!("{file_system} ({blocks} blocks)")),
        ("Journals:", wanted.journals.to_string()),
        ("Journal size:", format!("{}MB", wanted.journal_mib)),
        ("Resource groups:", image.groups().to_string()),
        ("Locking protocol:", format!("\"{}\"", wanted.lock_proto)),
        ("Lock table:", format!("\"{}\"", wanted.lock_table)),
        ("UUID:", Uuid::from_bytes(wanted.uuid).to_string()),
    ] {
        println!("{what:<27}{value}");
    }
}
