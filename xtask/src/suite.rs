//! `interop`, `sim`, `campaign` and `fuzz`: builds a program below `testing/` and runs it.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;

use crate::release::RELEASES;
use crate::workspace::{Profile, Workspace};
use crate::{arm64, packaging, process, setup};

/// The name of the interop test suite for upgrades from earlier releases. `cargo xtask test` leaves it out,
/// because it builds every release.
const RELEASE: &str = "release";

/// The suite of whole operating systems. `cargo xtask test` leaves it out, because it takes hours.
const HOSTS: &str = "hosts";

/// The test suites of `cargo xtask interop` except `release` and `hosts`, each with the `cargo xtask setup` argument that
/// installs what it needs.
pub const INTEROP: &[(&str, &str)] = &[
    ("drbdmeta", "interop-drbdmeta"),
    ("gfs2-tools", "interop-gfs2-tools"),
    ("gfs2", "interop-gfs2"),
    ("gfs2-fsck", "interop-gfs2-fsck"),
    ("gfs2-shared", "interop-gfs2-tools"),
    ("gfs2-mixed", "interop-gfs2-mixed"),
    ("nbd", "interop-nbd"),
    ("gluster-servers", "interop-gluster-servers"),
    ("gluster-client", "interop-gluster-servers"),
    ("gluster-bricks", "interop-gluster-servers"),
    ("gluster-disperse", "interop-gluster-servers"),
    ("gluster-gfapi", "gluster"),
    ("gluster-tls", "gluster"),
    ("gluster-tests", "interop-gluster-tests"),
    ("kubernetes", "interop-kubernetes"),
    ("fstests", "interop-fstests"),
    ("bad-days", "interop-bad-days"),
    ("drills", "interop-drills"),
    ("exports", "interop-exports"),
    ("locks", "interop-locks"),
    ("cluster", "interop-cluster"),
    ("scheduler", "interop-cluster"),
    ("sbd", "interop-sbd"),
    ("drbd", "interop-drbd"),
    ("drbd-ublk", "interop-ublk"),
    ("ublk", "interop-ublk"),
];

/// Builds the program of the crate `name` with optimisation, and returns a command for it.
fn optimised(workspace: &Workspace, name: &str) -> anyhow::Result<Command> {
    Ok(Command::new(workspace.build_programs(&[name], Profile::Ci)?.join(name)))
}

/// The options of `cargo xtask interop` that select which test scenarios of a suite run.
#[derive(clap::Args)]
pub struct InteropOptions {
    /// Run only the scenarios that `cargo xtask test --full` runs
    #[arg(long)]
    quick: bool,
    /// List the scenarios without running them
    #[arg(long)]
    list: bool,
    /// Run only the scenarios whose name contains this text
    #[arg(long, value_name = "PATTERN")]
    only: Option<String>,
    /// GlusterFS's source tree, for `gluster-tests`
    #[arg(long, value_name = "DIR")]
    source: Option<PathBuf>,
    /// For `gluster-tests`: mount with GlusterFS's client instead of Lockstep's
    #[arg(long, requires = "source")]
    original_client: bool,
    /// For the `gluster-` suites: test against the GlusterFS packages that are unpacked here
    #[arg(long, value_name = "DIR")]
    gluster: Option<PathBuf>,
    /// For the suite `scheduler`: compare with the Pacemaker packages that are unpacked here
    #[arg(long, value_name = "DIR")]
    pacemaker: Option<PathBuf>,
    /// For the suite `release`: upgrade from this lockstep executable, instead of building each release
    #[arg(long, value_name = "PROGRAM")]
    old: Option<PathBuf>,
    /// For the suite `release`: regenerate the fixtures that hold each release's on-disk state
    #[arg(long, conflicts_with = "old")]
    write_fixtures: bool,
    /// For the suites `scheduler`, `bad-days`, `drills` and `gfs2-fsck`: run this many seeds, instead of the fixed ones
    #[arg(long, value_name = "COUNT")]
    seeds: Option<u64>,
    /// The first of those seeds
    #[arg(long, value_name = "SEED", default_value_t = 0, requires = "seeds")]
    from: u64,
    /// For the suite `gfs2-mixed`: run this implementation on every node, as a reference
    #[arg(long, value_name = "IMPLEMENTATION", value_parser = ["kernel", "lockstep"])]
    all_nodes: Option<String>,
    /// For the suite `fstests`: a tree of fstests that has been built
    #[arg(long, value_name = "DIR")]
    built: Option<PathBuf>,
    /// For the suite `fstests`: do not repeat the tests that this build has already finished
    #[arg(long, requires = "built")]
    resume: bool,
    /// For the suite `fstests`: do not start the original; use its recorded results
    #[arg(long, requires = "built")]
    no_original: bool,
    /// For the suite `fstests`: let tests empty this machine's caches, so that they need no guest
    #[arg(long, requires = "built")]
    drop_host_caches: bool,
    /// For the suite `fstests`: the time limit of each test [default: 900]
    #[arg(long, value_name = "SECONDS", requires = "built")]
    time_limit: Option<u64>,
    /// For the suite `kubernetes`: a directory with csi-sanity, the sidecars, and the snapshot controller with its CRDs
    #[arg(long, value_name = "DIR")]
    csi_programs: Option<PathBuf>,
    /// For the suite `hosts`: install this Debian package, instead of building one
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// For the suite `hosts`: the same for arm64 [default: none if --package is given]
    #[arg(long, value_name = "FILE", requires = "package")]
    arm64_package: Option<PathBuf>,
    /// For the suite `hosts`: keep the stages in this directory, and reuse those that were built with the same package
    #[arg(long, value_name = "DIR")]
    stages: Option<PathBuf>,
    /// For the suite `hosts`: keep the guests of a failure running, and print how to log in
    #[arg(long)]
    hold: bool,
    /// Run one share of the scenarios; 1/2 and 2/2 can run in parallel
    #[arg(long, value_name = "PART/PARTS", default_value = "1/1")]
    partition: String,
}

/// Runs `cargo xtask interop`: tests Lockstep against upstream software, or against its own earlier releases.
/// Returns whether all scenarios passed.
pub fn interop(workspace: &Workspace, name: Option<&str>, options: &InteropOptions) -> anyhow::Result<bool> {
    let is_release = name == Some(RELEASE);
    ensure!(
        is_release || (options.old.is_none() && !options.write_fixtures),
        "--old and --write-fixtures are options of `interop {RELEASE}`"
    );
    let is_hosts = name == Some(HOSTS);
    ensure!(
        is_hosts || (options.package.is_none() && options.stages.is_none() && !options.hold),
        "--package, --stages and --hold are options of `interop {HOSTS}`"
    );
    if is_hosts && !options.list {
        return hosts(workspace, options);
    }
    if is_release && !options.list {
        return releases(workspace, options);
    }
    if !options.list
        && let Some((_, what)) = INTEROP.iter().find(|(suite, _)| Some(*suite) == name)
    {
        setup::quietly(what)?;
    }
    process::succeeds(&mut scenarios(workspace, name, options)?)
}

/// Runs the suite `hosts` with the packages that the options name, or else with those of release builds.
fn hosts(workspace: &Workspace, options: &InteropOptions) -> anyhow::Result<bool> {
    ensure!(!options.quick, "`interop {HOSTS}` has no quick selection: use --only");
    setup::quietly("interop-hosts")?;
    let (package, arm64_package) = if let Some(package) = &options.package {
        (package.clone(), options.arm64_package.clone())
    } else {
        let native = workspace.build_programs(&["lockstep"], Profile::Release)?.join("lockstep");
        let foreign = packaging::for_guests(workspace, &arm64::build(workspace)?, "hosts-arm64.deb")?;
        (packaging::for_guests(workspace, &native, "hosts.deb")?, Some(foreign))
    };
    let mut interop = scenarios(workspace, Some(HOSTS), options)?;
    for (option, path) in [("--arm64-package", &arm64_package), ("--stages", &options.stages)] {
        if let Some(path) = path {
            interop.arg(option).arg(path);
        }
    }
    process::succeeds(interop.arg("--package").arg(package).args(options.hold.then_some("--hold")))
}

/// Runs the upgrade test suite `release` once for each earlier Lockstep release, or only for the executable
/// given with `--old`.
fn releases(workspace: &Workspace, options: &InteropOptions) -> anyhow::Result<bool> {
    ensure!(!options.quick, "`interop {RELEASE}` has no quick selection: use --only");
    setup::quietly("interop-release")?;
    if let Some(old) = &options.old {
        return process::succeeds(scenarios(workspace, Some(RELEASE), options)?.arg("--old").arg(old));
    }
    let mut passed = true;
    for release in RELEASES {
        let old = release.program(workspace.root(), workspace.target_dir())?;
        let mut interop = scenarios(workspace, Some(RELEASE), options)?;
        interop.arg("--old").arg(old);
        if options.write_fixtures {
            interop.arg("--write-fixtures").arg(release.fixtures(workspace.root()));
        }
        println!("-- release {release}");
        passed &= process::succeeds(&mut interop)?;
    }
    Ok(passed)
}

/// Builds the `interop` test program, and returns the command that runs the selected scenarios of the suite
/// `name`.
fn scenarios(workspace: &Workspace, name: Option<&str>, options: &InteropOptions) -> anyhow::Result<Command> {
    let InteropOptions {
        quick,
        list,
        only,
        source,
        original_client,
        gluster,
        pacemaker,
        seeds,
        from,
        all_nodes,
        partition,
        ..
    } = options;
    // Scenarios use the load generator of the crate `mirror`.
    let programs = workspace.build_programs(&["interop", "lockstep", "checked-writer"], Profile::Dev)?;
    let mut interop = Command::new(programs.join("interop"));
    interop.env("LOCKSTEP", programs.join("lockstep"));
    interop.args(name).args(["--partition", partition]);
    if *quick {
        interop.arg("--quick");
    }
    if *list {
        interop.arg("--list");
    }
    if let Some(pattern) = only {
        interop.args(["--only", pattern]);
    }
    if let Some(packages) = gluster {
        interop.arg("--gluster").arg(packages);
    }
    if let Some(packages) = pacemaker {
        interop.arg("--pacemaker").arg(packages);
    }
    if let Some(source) = source {
        interop.arg("--source").arg(source);
    }
    if *original_client {
        interop.arg("--original-client");
    }
    if let Some(implementation) = all_nodes {
        interop.args(["--all-nodes", implementation]);
    }
    if let Some(programs) = &options.csi_programs {
        interop.arg("--csi-programs").arg(programs);
    }
    if let Some(tree) = &options.built {
        interop.arg("--built").arg(tree);
        interop
            .args(options.resume.then_some("--resume"))
            .args(options.drop_host_caches.then_some("--drop-host-caches"))
            .args(options.no_original.then_some("--no-original"));
        interop.args(options.time_limit.map(|seconds| format!("--time-limit={seconds}")));
    }
    if let Some(seeds) = seeds {
        interop.args(["--seeds", &seeds.to_string(), "--from", &from.to_string()]);
    }
    Ok(interop)
}

/// Runs the simulation named `engine` once for each of `seeds` random seeds, starting at the seed `from`.
pub fn sim(
    workspace: &Workspace,
    engine: &str,
    from: u64,
    seeds: u64,
    jobs: usize,
    state: Option<&Path>,
) -> anyhow::Result<bool> {
    let mut sim = optimised(workspace, "sim")?;
    sim.arg(engine);
    for (option, value) in [("--from", from), ("--seeds", seeds), ("--jobs", jobs as u64)] {
        sim.args([option, &value.to_string()]);
    }
    if let Some(file) = state {
        sim.arg("--state").arg(file);
    }
    process::succeeds(&mut sim)
}

/// Runs one seed of a simulation and prints its trace.
pub fn sim_seed(workspace: &Workspace, engine: &str, seed: u64) -> anyhow::Result<bool> {
    let mut sim = optimised(workspace, "sim")?;
    process::succeeds(sim.args([engine, "--seed", &seed.to_string()]))
}

/// Injects one kind of fault repeatedly into lab servers under a verified load.
pub fn campaign(workspace: &Workspace, what: &str, count: usize, seed: Option<u64>) -> anyhow::Result<bool> {
    setup::quietly("lab")?;
    let programs = workspace.build_programs(&["mirror", "lockstep", "checked-writer"], Profile::Dev)?;
    let mut campaign = Command::new(programs.join("mirror-campaign"));
    campaign.env("LOCKSTEP", programs.join("lockstep")).args([what, "--count", &count.to_string()]);
    if let Some(seed) = seed {
        campaign.args(["--seed", &seed.to_string()]);
    }
    process::succeeds(&mut campaign)
}
