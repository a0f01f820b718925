//! `gfs2_jadd`, compatible with gfs2-utils 3.5. Asks the mount's daemon to add journals.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use block::mountinfo::Mount;
use clap::{ArgMatches, Command};
use gfs2_format::{BlockSize, Geometry};
use gfs2_fs::admin::{Reply, Request};

use crate::error::CommandError;
use crate::getopt::{self, flag, number, option};
use crate::mounted;

/// The journal sizes that upstream's `gfs2_jadd` accepts. mkfs.gfs2 also allows smaller ones.
const JOURNAL_MIB: std::ops::RangeInclusive<u32> = 32..=1024;
const QUOTA_CHANGE_MIB: std::ops::RangeInclusive<u32> = 1..=64;

/// The default journal size of gfs2-utils (`LGFS2_DEFAULT_JSIZE`).
const DEFAULT_JOURNAL_MIB: u32 = 128;

/// The exit status of `gfs2_jadd` for a usage error.
const USAGE: u8 = 1;
const FAILED: u8 = 255;

/// The number and sizes of the journals to add.
struct NewJournals {
    journals: u32,
    journal_mib: u32,
    quota_change_mib: u32,
}

/// The command-line definition of `gfs2_jadd`.
pub fn command_line() -> Command {
    getopt::program("gfs2_jadd")
        .about("Add journals so that more nodes can mount")
        .long_about("Adds journals to a GFS2 file system.")
        .arg(option("c", "size", "Size of quota change file, in megabytes"))
        .arg(flag("D", "Enable debugging code"))
        .arg(flag("h", "Display this help, then exit"))
        .arg(option("J", "size", "Size of journals, in megabytes"))
        .arg(option("j", "number", "Number of journals"))
        .arg(flag("q", "Don't print anything"))
        .arg(flag("V", "Display version information, then exit"))
        .arg(mounted::places())
}

/// Runs `gfs2_jadd` with the arguments after the program name.
pub fn gfs2_jadd(args: Vec<OsString>) -> ExitCode {
    match run(args) {
        Ok(text) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err((text, status)) => {
            eprintln!("{text}");
            ExitCode::from(status)
        }
    }
}

/// Executes `gfs2_jadd` with these arguments. Returns the text for standard output, or an error message and
/// exit status.
fn run(args: Vec<OsString>) -> Result<String, (String, u8)> {
    let usage_error = |text: &str| (text.to_owned(), USAGE);
    let matches = getopt::parse(command_line(), args)
        .map_err(|text| usage_error(&format!("{}\nPlease use '-h' for help.", text.unwrap_or_default())))?;
    if matches.get_flag("h") {
        let about = command_line().get_long_about().map(ToString::to_string);
        let lines = getopt::option_lines(&command_line(), 15);
        let about = about.unwrap_or_default();
        return Ok(format!("Usage:\ngfs2_jadd [options] <device>\n\n{about}\n\nOptions:\n{lines}"));
    }
    if matches.get_flag("V") {
        return Ok(crate::version("gfs2_jadd"));
    }
    let mut places = matches.get_many::<PathBuf>("place").into_iter().flatten();
    let place = places.next().ok_or_else(|| usage_error("no path specified (try -h for help)"))?;
    if let Some(more) = places.next() {
        return Err(usage_error(&format!("Unrecognized argument: {}", more.display())));
    }
    let new = NewJournals {
        journals: number(&matches, "j", 1),
        journal_mib: number(&matches, "J", DEFAULT_JOURNAL_MIB),
        quota_change_mib: number(&matches, "c", 1),
    };
    if new.journals == 0 {
        return Err(usage_error("no journals specified"));
    }
    if !JOURNAL_MIB.contains(&new.journal_mib) {
        return Err(usage_error("bad journal size"));
    }
    if !QUOTA_CHANGE_MIB.contains(&new.quota_change_mib) {
        return Err(usage_error("bad quota change size"));
    }
    add(place, &new, &matches).map_err(|why| (why.to_string(), FAILED))
}

fn add(place: &Path, new: &NewJournals, matches: &ArgMatches) -> Result<String, CommandError> {
    let shown = place.display();
    let found = mounted::find(place);
    let mount = found.map_err(|why| CommandError::MountLookup(place.into(), why))?;
    let mount = mount.ok_or_else(|| CommandError::NotGfs2(place.into()))?;
    let block = check_fit(&mount, new)?;
    let mut journals = 0;
    for added in 0..new.journals {
        let blocks = (u64::from(new.journal_mib) << 20) >> block.shift();
        let request = Request::AddJournal {
            mib: new.journal_mib,
            quota_change_mib: new.quota_change_mib,
            sequence: fastrand::u64(..blocks),
        };
        match mounted::call(place, &request) {
            Ok(Reply::Journals(now)) => journals = now,
            Ok(_) => {}
            Err(why) if added == 0 => return Err(why),
            Err(why) => return Err(CommandError::SomeJournalsAdded { added, why: Box::new(why) }),
        }
    }
    if matches.get_flag("q") && !matches.get_flag("D") {
        return Ok(String::new());
    }
    let before = journals.saturating_sub(new.journals);
    Ok(format!("Filesystem: {shown}\nOld journals: {before}\nNew journals: {journals}\n"))
}

/// Checks that all new journals fit before any is added, and returns the file system's block size.
fn check_fit(mount: &Mount, new: &NewJournals) -> Result<BlockSize, CommandError> {
    let status = rustix::fs::statfs(&mount.point)
        .map_err(|errno| CommandError::Io(PathBuf::from(&mount.point), errno.into()))?;
    let block = mounted::block_size(mount, &status)?;
    let geometry = Geometry::new(block);
    let of = |mib: u32| blocks_for(&geometry, (u64::from(mib) << 20) >> block.shift());
    let each = 2 + of(new.quota_change_mib) + of(new.journal_mib);
    let all = each * u64::from(new.journals);
    if all > status.f_bfree {
        println!(
            "\nInsufficient space on the device to add {} {}MB journals ({}MB QC size)\n",
            new.journals, new.journal_mib, new.quota_change_mib
        );
        println!("Required space  : {all:>10} blks ({each} blks per journal)");
        println!("Available space : {:>10} blks\n", status.f_bfree);
        return Err(CommandError::NoSpaceForJournals);
    }
    Ok(block)
}

/// The number of blocks, including dinode and indirect blocks, of a file with `content` data blocks
/// (`lgfs2_space_for_data`).
fn blocks_for(geometry: &Geometry, content: u64) -> u64 {
    let mut level = content;
    let mut all = content + 1;
    while level > geometry.dinode_pointers as u64 {
        level = level.div_ceil(geometry.indirect_pointers as u64);
        all += level;
    }
    all
}
