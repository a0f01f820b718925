//! `cargo xtask demo`: runs a part of the tutorial in a new lab, cuts one server's power, and shows the recovery.
//!
//! The `interop` program runs `demo migrate` and `demo kubernetes`, because it has their kernel nodes and their cluster.
//! The demo uses the same build as the tests.

mod console;
mod lab;
mod proc_drbd;
mod screen;
mod story;
mod timeline;
mod tutorial;
mod work;

use std::fs::OpenOptions;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::Context;

use crate::process;
use crate::setup;
use crate::workspace::{Profile, Workspace};

use lab::Lab;
use screen::Screen;
use story::{Plot, Story};
use timeline::Timeline;

/// The devices that the lab needs, each with the advice to print if it cannot be opened.
const DEVICES: &[(&str, &str)] = &[
    (
        "/dev/fuse",
        "volumes and /dev/drbd0 are FUSE files (modprobe fuse; in a container: --device /dev/fuse)",
    ),
    ("/dev/loop-control", "volumes and /dev/drbd0 are loop devices (modprobe loop)"),
];

const SPEED_NOTE: &str =
    "This is a development build: its speeds are not those of a release build (see docs/performance.md).";

/// How many lines of each daemon's log are shown after a failure.
const LOG_LINES: u32 = 15;

/// What `cargo xtask demo` shows.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, clap::ValueEnum)]
pub enum Demo {
    /// One server mounts a DRBD device and loses power; the other takes over
    #[default]
    Mirror,
    /// Both servers mount GFS2 on DRBD; one loses power, is fenced, and comes back
    Gfs2,
    /// Web heads serve from a GlusterFS volume; under load it grows, and a server loses power
    Gluster,
    /// Three servers move from the kernel's GFS2 to Lockstep and back, one at a time, under load
    Migrate,
    /// Web pods share a volume under load, while a server loses power and the CSI driver is upgraded
    Kubernetes,
}

impl Demo {
    /// The name under which `cargo xtask setup` installs this demo's packages.
    pub const fn need(self) -> &'static str {
        match self {
            Self::Mirror => "demo",
            Self::Gfs2 => "demo-gfs2",
            Self::Gluster => "demo-gluster",
            Self::Migrate => "interop-gfs2-mixed",
            Self::Kubernetes => "interop-kubernetes",
        }
    }
}

/// Runs `cargo xtask demo`. Prints the reason and returns false if the demo cannot run on this machine, is
/// interrupted, or fails a check. `keep` leaves the containers running. The environment variable `LOCKSTEP`
/// selects an existing binary.
pub fn run(workspace: &Workspace, demo: Demo, keep: bool) -> anyhow::Result<bool> {
    if let Some(obstacle) = obstacle() {
        println!("{obstacle}");
        return Ok(false);
    }
    if keep && matches!(demo, Demo::Migrate | Demo::Kubernetes) {
        anyhow::bail!("this demo has no --keep: its servers end with it");
    }
    if !setup::quietly(demo.need())? {
        println!("The demo needs the packages above.");
        return Ok(false);
    }
    match demo {
        Demo::Mirror => run_in_lab(workspace, Plot::Mirror, keep),
        Demo::Gfs2 => run_in_lab(workspace, Plot::Gfs2, keep),
        Demo::Gluster => run_in_lab(workspace, Plot::Gluster, keep),
        Demo::Migrate => run_in_interop(workspace, "migrate"),
        Demo::Kubernetes => run_in_interop(workspace, "web-pods"),
    }
}

fn run_in_interop(workspace: &Workspace, demo: &str) -> anyhow::Result<bool> {
    let programs = workspace.build_programs(&["interop", "lockstep"], Profile::Dev)?;
    let lockstep = std::env::var_os("LOCKSTEP").unwrap_or_else(|| programs.join("lockstep").into());
    process::succeeds(Command::new(programs.join("interop")).env("LOCKSTEP", lockstep).arg(demo))
}

/// Builds the setup that `plot` selects in containers, and shows it recovering from a power cut.
fn run_in_lab(workspace: &Workspace, plot: Plot, keep: bool) -> anyhow::Result<bool> {
    let prebuilt = std::env::var_os("LOCKSTEP");
    let lockstep = match &prebuilt {
        Some(program) => PathBuf::from(program),
        None => workspace.build_programs(&["lockstep"], Profile::Dev)?.join("lockstep"),
    };
    let screen = Screen::begin();
    let note_speeds = || prebuilt.is_none().then(|| screen.narrate(SPEED_NOTE));
    note_speeds();
    let lab = Lab::with_unused_name(lockstep)?;
    if lab.settle_disk(&screen).is_err() {
        return Ok(false);
    }
    let mut moments = Timeline::begin();
    let outcome = Story::new(&lab, &screen, &mut moments, keep).run(plot);
    if lab.is_interrupted() {
        screen.narrate("Interrupted.");
    }
    match outcome {
        Ok(()) => {
            moments.print(&screen);
            note_speeds();
            if keep {
                screen.narrate(&lab.how_to_look_around(plot));
                let address = console::start(&lab, plot).context("cannot start the web console")?;
                screen.narrate(&format!("The web console is at {address}"));
            } else {
                lab.take_down(&screen)?;
            }
            Ok(true)
        }
        Err(_) if lab.is_interrupted() => {
            lab.take_down(&screen)?;
            Ok(false)
        }
        Err(error) => {
            screen.failure(&format!("{error:#}"));
            print_logs(&lab, &screen, plot);
            screen.narrate(&lab.how_to_look_around(plot));
            Ok(false)
        }
    }
}

/// Returns a message that says why this machine cannot run the demo's containers and how to fix that, or
/// `None` if it can.
pub fn obstacle() -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some(
            "The demo makes servers (namespaces, overlay mounts, loop devices, FUSE) and needs root:\n  \
             sudo env PATH=\"$PATH\" cargo xtask demo"
                .to_owned(),
        );
    }
    for (device, reason) in DEVICES {
        if let Err(error) = OpenOptions::new().read(true).write(true).open(device) {
            return Some(format!("The demo needs {device}: {error}\n  {reason}"));
        }
    }
    let mut unshare = Command::new("unshare");
    unshare.args(["--mount", "--net", "--pid", "--fork", "true"]).stderr(Stdio::null());
    // Without the program nothing is known yet: setup installs it.
    if process::is_installed("unshare") && !process::succeeds(&mut unshare).unwrap_or(false) {
        return Some(
            "The demo makes servers out of namespaces, and this root may not make any (CAP_SYS_ADMIN);\n  \
             in a container: --privileged"
                .to_owned(),
        );
    }
    None
}

fn print_logs(lab: &Lab, screen: &Screen, plot: Plot) {
    let (servers, log) = match plot {
        Plot::Mirror | Plot::Gfs2 => (tutorial::SERVERS.map(|server| server.name), tutorial::LOG),
        Plot::Gluster => (["webHead0", "webHead1"], tutorial::MOUNT_LOG),
    };
    for server in servers {
        screen.narrate(&format!("The last lines of {server}'s daemon:"));
        let line = format!("{log} --lines {LOG_LINES}");
        match lab.run(lab.ssh(server, &line)) {
            Ok((_, log)) => screen.output(&log),
            Err(error) => screen.output(&format!("{error:#}")),
        }
    }
}
