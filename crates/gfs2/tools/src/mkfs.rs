//! `mkfs.gfs2`, with the options, output and exit statuses of gfs2-utils 3.5.

mod extended;
mod options;
mod report;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::io::{BufRead, Write, stdin, stdout};
use std::path::Path;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use block::{Device, FileDevice, Topology};
use gfs2_format::BlockSize;
use gfs2_format::rgrp_plan::{PlanError, Stripe};

use crate::make::{Image, JOURNAL_MIB_MIN, LayoutError, NewFileSystem, default_journal_mib};
use crate::other_nodes::{self, Use};
use crate::stripe;
pub use options::{Options, command_line};

/// The reason why `mkfs.gfs2` exits without creating a file system.
#[derive(Debug)]
pub enum Exit {
    /// The requested help or version text has been printed.
    Printed,
    /// `mkfs.gfs2` has failed. Holds the message for standard error and the exit status.
    Failed(String, u8),
}

impl Exit {
    /// The exit status for invalid options or an impossible layout.
    const REFUSED: u8 = 255;
    /// The exit status if the device cannot be opened, probed or written.
    const DEVICE: u8 = 1;

    fn print(text: &str) -> Self {
        print!("{text}");
        Self::Printed
    }

    fn invalid(text: impl Into<String>) -> Self {
        Self::Failed(text.into() + "\n", Self::REFUSED)
    }

    fn device(path: &Path, error: &std::io::Error) -> Self {
        Self::Failed(format!("{}: {}\n", path.display(), crate::strerror(error)), Self::DEVICE)
    }
}

/// Runs `mkfs.gfs2` with the arguments after the program name.
pub fn mkfs_gfs2(args: Vec<OsString>) -> ExitCode {
    match Options::parse(args).and_then(|options| make(&options)) {
        Ok(()) | Err(Exit::Printed) => ExitCode::SUCCESS,
        Err(Exit::Failed(text, status)) => {
            eprint!("{text}");
            ExitCode::from(status)
        }
    }
}

fn make(options: &Options) -> Result<(), Exit> {
    let path = &options.device;
    let device = open(path)?;
    let topology = match options.extended.topology {
        Some(topology) => Some(topology),
        None => {
            let found = signatures::probe(path);
            let failed = |why| Exit::Failed(format!("Failed to probe device\n{why}\n"), Exit::DEVICE);
            found.map_err(failed)?.inspect(|found| println!("{found}"));
            device.topology().map_err(|error| Exit::device(path, &error))?
        }
    };
    let block = choose_block(options, topology.unwrap_or_default())?;
    let wanted = parameters(options, block, topology.unwrap_or_default(), device.size_bytes())?;
    if options.is_verbose {
        report::options(options, &wanted);
    }
    let image = Image::new(&wanted).map_err(|cause| Exit::invalid(cause.to_string()))?;
    if options.is_verbose {
        report::groups(&image);
    }
    ensure_unused(&device, path)?;
    warn(path).map_err(|error| Exit::device(path, &error))?;
    if !options.skips_confirmation && !confirm() {
        return Err(Exit::Failed(String::new(), Exit::REFUSED));
    }
    let failed = |error| Exit::device(path, &error);
    image.erase_superblock(&device).map_err(failed)?;
    if options.discards && device.is_block_device() {
        discard(&device, options);
    }
    let mut progress = report::Progress::new(&image, wanted.journals, options.is_quiet);
    image.write(&device, |step| progress.start_step(step)).map_err(failed)?;
    progress.done();
    if !options.is_quiet {
        report::results(options, &wanted, &image, device.size_bytes());
    }
    Ok(())
}

/// Fails if the file system on `device` is mounted elsewhere, as far as that can be known, and warns if it may be.
fn ensure_unused(device: &FileDevice, path: &Path) -> Result<(), Exit> {
    let name = path.display();
    match other_nodes::find_use(device, path) {
        Use::Mounted(evidence) => {
            let unless = evidence.misleads_if();
            let text = format!(
                "{name}: {evidence}. Unmount it there first. If {unless}, run `wipefs --all {name}`.\n"
            );
            return Err(Exit::Failed(text, Exit::DEVICE));
        }
        Use::Dirty { journal, .. } => eprintln!(
            "Warning: {journal} on {name} is not clean. A node has crashed, or still has the file system mounted."
        ),
        Use::None => {}
    }
    Ok(())
}

fn open(path: &Path) -> Result<FileDevice, Exit> {
    let opened = crate::device_file::open_exclusively(path, true);
    let device = opened.map_err(|error| match error.kind() {
        std::io::ErrorKind::InvalidInput => {
            let text = format!("'{}' is not a block device or regular file\n", path.display());
            Exit::Failed(text, Exit::DEVICE)
        }
        _ => Exit::device(path, &error),
    })?;
    if device.is_block_device() && device.size_bytes() == 0 {
        return Err(Exit::Failed(format!("Device '{}' is too small\n", path.display()), Exit::DEVICE));
    }
    Ok(device)
}

/// Validates the block size, including against the device's sector sizes.
fn choose_block(options: &Options, topology: Topology) -> Result<BlockSize, Exit> {
    let bytes = options.block_bytes;
    let block = BlockSize::new(bytes)
        .map_err(|_| Exit::invalid("Block size must be a power of two between 512 and 4096"))?;
    let logical = topology.logical_sector_bytes;
    let mut physical = topology.physical_sector_bytes;
    if topology.alignment_offset_bytes != 0 {
        eprintln!("Warning: device is not properly aligned. This may harm performance.");
        physical = logical;
    }
    if u64::from(bytes) < logical {
        let text = format!("Error: Block size {bytes} is less than minimum logical block size ({logical}).");
        return Err(Exit::invalid(text));
    }
    if u64::from(bytes) < physical {
        println!(
            "Warning: Block size {bytes} is inefficient because it is less than the physical block size ({physical})."
        );
    }
    Ok(block)
}

fn parameters(
    options: &Options,
    block: BlockSize,
    topology: Topology,
    device_bytes: u64,
) -> Result<NewFileSystem, Exit> {
    let device_blocks = device_bytes >> block.shift();
    let uuid = options.uuid()?;
    let blocks = options.blocks.unwrap_or(device_blocks);
    if blocks > device_blocks {
        let size = report::gigabytes(device_bytes as f32);
        let text =
            format!("Specified size is bigger than the device.Device size: {size} ({device_blocks} blocks)");
        return Err(Exit::invalid(text));
    }
    let journal_mib = journal_mib(options, block, blocks)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let journal_blocks = (u64::from(journal_mib) << 20) >> block.shift();
    Ok(NewFileSystem {
        block,
        blocks,
        journals: options.journals,
        journal_mib,
        quota_change_mib: options.quota_change_mib,
        group_mib: options.group_mib,
        stripe: stripe(options, block, topology)?,
        format: options.extended.format,
        lock_proto: options.lock_proto.clone(),
        lock_table: options.lock_table.clone(),
        uuid: uuid.into_bytes(),
        time_s: now.as_secs().cast_signed(),
        sequences: (0..options.journals).map(|_| fastrand::u64(..journal_blocks)).collect(),
        inherits_jdata: options.extended.inherits_jdata,
    })
}

/// Chooses or validates the journal size in MiB. All journals together may use at most half of the file
/// system.
fn journal_mib(options: &Options, block: BlockSize, blocks: u64) -> Result<u32, Exit> {
    let journals = u64::from(options.journals);
    let Some(mib) = options.journal_mib else {
        let default = default_journal_mib(block, blocks, options.journals);
        return default.ok_or_else(|| Exit::invalid(LayoutError::DoesNotFit.to_string()));
    };
    if (u64::from(mib) * journals) << 20 >> block.shift() <= blocks / 2 {
        return Ok(mib);
    }
    let mut text = LayoutError::DoesNotFit.to_string();
    let max_mib = (blocks / 2 * block.bytes() as u64 / journals) >> 20;
    if max_mib >= u64::from(JOURNAL_MIB_MIN) {
        text += &format!("\nMaximum size for {journals} journals on this device is {max_mib}MB.");
    }
    Err(Exit::invalid(text))
}

/// The stripe alignment for resource groups: from `-o sunit,swidth` if given, otherwise from the device's
/// topology.
fn stripe(options: &Options, block: BlockSize, topology: Topology) -> Result<Stripe, Exit> {
    let extended = &options.extended;
    let too_wide = |why: PlanError| Exit::invalid(why.to_string());
    if !extended.is_aligned {
        return Ok(Stripe::default());
    }
    let block_bytes = block.bytes() as u64;
    let (unit, width) = match (extended.stripe_unit_bytes, extended.stripe_width_bytes) {
        (Some(unit), Some(width)) => {
            if unit == 0 || !unit.is_multiple_of(block_bytes) {
                let text = format!("Stripe unit ({unit}) must be a multiple of block size ({block_bytes})");
                return Err(Exit::invalid(text));
            }
            if !width.is_multiple_of(unit) {
                let text = format!("Stripe width ({width}) must be a multiple of stripe unit ({unit})");
                return Err(Exit::invalid(text));
            }
            (unit, width)
        }
        _ => return stripe::from_topology(topology, block).map_err(too_wide),
    };
    stripe::in_blocks(width, unit, block).map_err(too_wide)
}

/// Warns that the data on the device will be destroyed.
fn warn(path: &Path) -> std::io::Result<()> {
    let mut shown = path.to_owned();
    if std::fs::symlink_metadata(path)?.is_symlink() {
        shown = path.canonicalize()?;
        println!("{} is a symbolic link to {}", path.display(), shown.display());
    }
    println!("This will destroy any data on {}", shown.display());
    Ok(())
}

fn confirm() -> bool {
    loop {
        print!("Are you sure you want to proceed? [y/n] ");
        // An answer can still be read if the prompt could not be shown.
        let _ = stdout().flush();
        let mut line = String::new();
        if !stdin().lock().read_line(&mut line).is_ok_and(|bytes| bytes > 0) {
            println!();
            return false;
        }
        match line.chars().next() {
            Some('y' | 'Y') => return true,
            Some('n' | 'N') => return false,
            _ => {}
        }
    }
}

/// Discards the whole device. A failure is ignored, since discard is optional.
fn discard(device: &FileDevice, options: &Options) {
    let size = device.size_bytes();
    if !options.is_quiet {
        print!("Discarding device contents (may take a while on large devices): ");
        let _ = stdout().flush();
    }
    if options.is_verbose {
        print!("Issuing discard request: range: 0 - {size}...");
    }
    match device.discard(0, size) {
        Ok(()) if options.is_verbose => println!("Successful."),
        Err(error) if options.is_verbose => println!("error = {}", error.raw_os_error().unwrap_or_default()),
        _ => {}
    }
    if !options.is_quiet {
        println!("Done");
    }
}
