//! `lockstep links`: makes the originals' command and unit names run Lockstep.
//!
//! The package keeps each product's files in a tree of its own. Enabling a product mirrors that tree in
//! /usr/local, which shells, man(1) and systemd search first. Its programs are also diverted in /sbin, for
//! callers that use an absolute path or a short `PATH`, and so are the resource agents that expect the kernel's drivers.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::{CommandFactory, Parser, Subcommand};
use os::atomic_file::{self, Durability};
use serde::{Deserialize, Serialize};
use walkdir::WalkDir;

use crate::system::{has_systemd, relabel, remove_if_present, require_root, systemctl};
use crate::{daemons, diversion};

/// The package's private directory, with one subdirectory for each product.
const PRIVATE: &str = "/usr/lib/lockstep";

/// The file in which `lockstep links` records what it has created. It exists only while a product is enabled.
const RECORD: &str = "/var/lib/lockstep/links.json";

/// Takes the place of the programs through which other packages' scripts start, stop, enable and disable units.
const UNIT_FILTER: &str = "/usr/lib/lockstep/unit-filter";

/// The programs that stay at their paths. GlusterFS's client and `gluster hand-back` need `glusterfsd`. crmsh and the
/// fence agents work with Lockstep as they are.
const NOT_DIVERTED: [&str; 4] = ["glusterfsd", "crm", "fence_openstack", "fence_external_sbd"];

/// The subset of `cluster` that pcs calls. It depends on `cluster`, and `enable all` leaves it out.
const PCS: &str = "pcs";

/// The product that replaces `dlm_controld`.
const DLM: &str = "dlm";

const GFS2: &str = "gfs2";

const DLM_CONTROLD: &str = "/sbin/dlm_controld";

/// Make the originals' command and unit names run Lockstep, or undo that
///
/// The package installs drbdadm, mount.gfs2, gluster, crm and the rest below /usr/lib/lockstep, where they disturb no
/// other package. Enabling a product puts its programs, manual pages, completions and units into /usr/local and diverts
/// its programs in /sbin and its resource agents in /usr/lib/ocf. `dlm` is the lock manager alone, for use with
/// Corosync and Pacemaker; `cluster` replaces those too, and includes `pcs`. No service is started or stopped. Without a
/// command, the products are listed.
#[derive(Parser)]
#[command(name = "lockstep links", args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// List as {"products": [{"name", "enabled", "files"}]}
    #[arg(long)]
    json: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Make a product's command and unit names run Lockstep
    ///
    /// A product that `lockstep lint --takeover` rejects is refused, and nothing is changed.
    Enable {
        #[command(flatten)]
        selection: Selection,
        /// Skip the takeover check
        #[arg(long)]
        force: bool,
    },
    /// Return a product's names to the original software
    Disable(Selection),
    /// Bring the enabled products' files up to date; the package does this when it is upgraded
    Refresh,
}

#[derive(clap::Args)]
struct Selection {
    /// The products to act on: drbd, gfs2, dlm, gluster, cluster, pcs, lab, or all (which does not enable pcs)
    #[arg(required = true, value_name = "PRODUCT")]
    products: Vec<String>,
}

/// The files and directories that `lockstep links` has created, and therefore may remove.
#[derive(Default, Deserialize, Serialize)]
struct Record {
    products: BTreeSet<String>,
    files: BTreeSet<PathBuf>,
    directories: BTreeSet<PathBuf>,
}

/// The clap definition of `lockstep links`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn main(args: Vec<OsString>) -> ExitCode {
    crate::run(args, |arguments| run(arguments).map(|()| ExitCode::SUCCESS))
}

fn run(arguments: Arguments) -> anyhow::Result<()> {
    let known: BTreeSet<String> = fs::read_dir(PRIVATE)
        .with_context(|| {
            format!("this command needs the Debian package or the RPM, which install {PRIVATE}")
        })?
        .filter_map(|entry| entry.ok().filter(|entry| entry.path().is_dir())?.file_name().into_string().ok())
        .collect();
    let Some(command) = arguments.command else { return list(&known, arguments.json) };
    require_root()?;
    let lock = fs::File::open(PRIVATE)?;
    lock.try_lock().context("another `lockstep links` is running")?;
    // All users must be able to search the new directories.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    let mut record = Record::load()?;
    let before = &record.products & &known;
    let mut after = match command {
        Command::Enable { selection, force } => {
            let wants_pcs = selection.products.iter().any(|name| name == PCS);
            let mut added = &selection.resolve(&known)? - &before;
            added.retain(|name| name != PCS || wants_pcs);
            let has_cluster = before.contains("cluster") || added.contains("cluster");
            ensure!(
                has_cluster || !wants_pcs,
                "`pcs` needs `cluster`: run `lockstep links enable cluster pcs`"
            );
            let checked = added.iter().filter(|_| !force).filter_map(|name| lint::Product::named(name));
            let refusals = Vec::from_iter(
                checked.filter_map(|product| Some(lint::takeover::require(product).err()?.to_string())),
            );
            ensure!(refusals.is_empty(), "{}", refusals.join("\n"));
            &before | &added
        }
        Command::Disable(selection) => &before - &selection.resolve(&known)?,
        Command::Refresh => before.clone(),
    };
    if !after.contains("cluster") {
        after.remove(PCS);
    }
    ensure!(
        before.contains(DLM) == after.contains(DLM) || !daemons::has_process_named("dlm_controld"),
        "dlm_controld is running, and has to be stopped by what started it: `pcs node standby` or `systemctl stop dlm` first"
    );
    record.change_to(&after)?;
    after.difference(&before).for_each(|product| println!("{product}: enabled"));
    before.difference(&after).for_each(|product| println!("{product}: disabled"));
    if let Some(warning) = dlm_mismatch(&before, &after)
        && diversion::has_original(Path::new(DLM_CONTROLD))
        && (daemons::has_process_named("dlm_controld") || lint::takeover::uses_dlm())
    {
        eprintln!("lockstep links: warning: {warning}");
    }
    Ok(())
}

/// Returns a warning if a change of the enabled products leaves GFS2 and the lock manager with different
/// implementations.
fn dlm_mismatch(before: &BTreeSet<String>, after: &BTreeSet<String>) -> Option<&'static str> {
    let halves = |products: &BTreeSet<String>| {
        (products.contains(GFS2), products.contains(DLM) || products.contains("cluster"))
    };
    match halves(after) {
        unchanged if unchanged == halves(before) => None,
        (true, false) => Some(
            "Lockstep's GFS2 cannot mount a shared file system with the kernel's dlm_controld: \
             run `lockstep links enable dlm` or `lockstep links disable gfs2`",
        ),
        (false, true) => Some(
            "the kernel's GFS2 cannot mount a shared file system with Lockstep's lock manager: \
             enable `gfs2` too, or disable `dlm` and `cluster`",
        ),
        _ => None,
    }
}

impl Selection {
    fn resolve(self, known: &BTreeSet<String>) -> anyhow::Result<BTreeSet<String>> {
        let names = Vec::from_iter(known.iter().cloned()).join(", ");
        for name in &self.products {
            ensure!(name == "all" || known.contains(name), "no product `{name}`: choose from {names}, all");
        }
        let selected = BTreeSet::from_iter(self.products);
        Ok(if selected.contains("all") { known.clone() } else { selected })
    }
}

fn list(known: &BTreeSet<String>, as_json: bool) -> anyhow::Result<()> {
    let record = Record::load()?;
    let mut products = Vec::new();
    for name in known {
        let enabled = record.products.contains(name);
        let paths = Vec::from_iter(files([name])?.into_keys());
        if as_json {
            products.push(serde_json::json!({ "name": name, "enabled": enabled, "files": paths }));
        } else {
            let shown = paths.iter().filter(|path| !path.starts_with("/usr/local/share"));
            let names = BTreeSet::from_iter(shown.filter_map(|path| path.file_name()?.to_str()));
            let names = Vec::from_iter(names).join(" ");
            println!("{name:8} {:9} {names}", if enabled { "enabled" } else { "disabled" });
        }
    }
    if as_json {
        println!("{}", serde_json::json!({ "products": products }));
    }
    Ok(())
}

/// Lists the files of these products. Maps the path at which each is installed, in /usr/local, /sbin or /usr/lib/ocf, to
/// its source in the package's private directory ([`PRIVATE`]).
fn files<'a>(products: impl IntoIterator<Item = &'a String>) -> anyhow::Result<BTreeMap<PathBuf, PathBuf>> {
    let mut files = BTreeMap::new();
    for tree in products.into_iter().map(|product| Path::new(PRIVATE).join(product)) {
        for entry in WalkDir::new(&tree) {
            let source = entry?.into_path();
            if !source.is_dir() {
                let paths = places(source.strip_prefix(&tree)?);
                files.extend(paths.into_iter().map(|path| (path, source.clone())));
            }
        }
    }
    Ok(files)
}

/// The paths at which a file of a product's tree is installed.
fn places(relative: &Path) -> Vec<PathBuf> {
    let prefixes: &[&str] = match relative.to_string_lossy().strip_prefix("sbin/") {
        Some(name) if name.starts_with("mount.") => &["/"],
        Some(name) if !NOT_DIVERTED.contains(&name) => &["/", "/usr/local"],
        None if relative.starts_with("lib/ocf") => &["/usr"],
        _ => &["/usr/local"],
    };
    prefixes.iter().map(|prefix| Path::new(prefix).join(relative)).collect()
}

/// The installed programs that [`UNIT_FILTER`] wraps.
fn unit_helpers() -> impl Iterator<Item = PathBuf> {
    let helpers: &[&str] = match diversion::uses_dpkg() {
        true => &["/usr/bin/deb-systemd-helper", "/usr/bin/deb-systemd-invoke"],
        false => &["/usr/lib/systemd/systemd-update-helper"],
    };
    helpers.iter().map(PathBuf::from).filter(|path| diversion::has_original(path))
}

/// The names of the enabled products.
pub(crate) fn enabled() -> anyhow::Result<BTreeSet<String>> {
    Ok(Record::load()?.products)
}

fn as_unit(path: &Path) -> Option<&str> {
    path.file_name()?.to_str().filter(|name| name.ends_with(".service"))
}

impl Record {
    fn load() -> anyhow::Result<Self> {
        match fs::read(RECORD) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            bytes => serde_json::from_slice(&bytes.context(RECORD)?).context(RECORD),
        }
    }

    fn save(&self) -> anyhow::Result<()> {
        if self.files.is_empty() {
            return remove_if_present(Path::new(RECORD));
        }
        replace(Path::new(RECORD), &serde_json::to_vec_pretty(self)?)
    }

    /// Makes `products` the enabled set, after checking for conflicts. Files are recorded before they are
    /// created, so an interrupted run can be repeated or undone.
    fn change_to(&mut self, products: &BTreeSet<String>) -> anyhow::Result<()> {
        let mut sources = files(products)?;
        if sources.keys().any(|path| as_unit(path).is_some()) {
            sources.extend(unit_helpers().map(|path| (path, PathBuf::from(UNIT_FILTER))));
        }
        let wanted: BTreeSet<PathBuf> = sources.keys().cloned().collect();
        let added = &wanted - &self.files;
        let removed = &self.files - &wanted;
        check(&added, &removed)?;
        let parents = added.iter().flat_map(|path| path.ancestors().skip(1));
        self.directories.extend(parents.filter(|parent| !parent.exists()).map(Path::to_owned));
        self.products.clone_from(products);
        self.files.extend(added);
        self.save()?;
        for path in &removed {
            withdraw(path).with_context(|| format!("removing {}", path.display()))?;
        }
        for (path, source) in &sources {
            publish(path, source).with_context(|| format!("creating {}", path.display()))?;
        }
        let deepest_first = std::mem::take(&mut self.directories).into_iter().rev();
        self.directories = deepest_first.filter(|directory| fs::remove_dir(directory).is_err()).collect();
        self.files = wanted;
        self.save()?;
        relabel(self.directories.iter().chain(&self.files))?;
        if has_systemd() {
            systemctl(&["daemon-reload"])?;
        }
        Ok(())
    }
}

fn check(added: &BTreeSet<PathBuf>, removed: &BTreeSet<PathBuf>) -> anyhow::Result<()> {
    for path in added.iter().filter(|path| !diversion::is_needed(path)) {
        ensure!(path.symlink_metadata().is_err(), "{} exists: move it away first", path.display());
    }
    // Stopping Debian's glusterd.service kills the bricks, and stopping ours does not: a takeover swaps the unit first.
    // Both versions of sbd.service stop alike, and an upgrade adds ours while the original may be running.
    let is_swappable = |unit: &&str| ["glusterd.service", "sbd.service"].contains(unit);
    let claimed = added.iter().filter_map(|path| as_unit(path)).filter(|unit| !is_swappable(unit));
    for unit in claimed.chain(removed.iter().filter_map(|path| as_unit(path))).filter(|_| has_systemd()) {
        let state = systemctl(&["show", "--value", "--property=ActiveState", unit])?;
        ensure!(
            ["inactive", "failed"].contains(&&*state),
            "{unit} is {state}, and has to be stopped by the unit that started it: `systemctl stop {unit}` first"
        );
    }
    Ok(())
}

fn is_own_link(path: &Path) -> bool {
    fs::read_link(path).is_ok_and(|target| target.starts_with(PRIVATE))
}

fn publish(path: &Path, source: &Path) -> anyhow::Result<()> {
    if as_unit(path).is_some() {
        // systemd would treat a link as a "linked unit", which conflicts with the original's enablement.
        return replace(path, &fs::read(source)?);
    }
    if is_own_link(path) {
        return Ok(());
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    if diversion::is_needed(path) { diversion::add(path, source) } else { Ok(symlink(source, path)?) }
}

fn withdraw(path: &Path) -> anyhow::Result<()> {
    if as_unit(path).is_some() {
        // systemd enables units by the link's name, so a link to Lockstep's unit would start the original at
        // the next boot.
        for entry in WalkDir::new("/etc/systemd/system").into_iter().flatten() {
            if fs::read_link(entry.path()).is_ok_and(|target| target == path) {
                fs::remove_file(entry.path())?;
            }
        }
        return remove_if_present(path);
    }
    if diversion::is_needed(path) {
        return diversion::remove(path, is_own_link(path));
    }
    if is_own_link(path) {
        fs::remove_file(path)?;
    }
    Ok(())
}

/// Writes a file atomically, and creates its directory if that is missing.
fn replace(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| atomic_file::replace(path, content, atomic_file::DEFAULT_MODE, Durability::Synced))
        .with_context(|| format!("writing {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_also_diverted_unless_the_original_is_needed() {
        for (relative, expected) in [
            ("sbin/drbdadm", &["/sbin/drbdadm", "/usr/local/sbin/drbdadm"][..]),
            ("sbin/mount.gfs2", &["/sbin/mount.gfs2"]),
            ("sbin/glusterfsd", &["/usr/local/sbin/glusterfsd"]),
            ("bin/nova", &["/usr/local/bin/nova"]),
            ("lib/ocf/resource.d/linbit/drbd", &["/usr/lib/ocf/resource.d/linbit/drbd"]),
        ] {
            assert_eq!(places(Path::new(relative)), Vec::from_iter(expected.iter().map(Path::new)));
        }
    }

    #[test]
    fn switching_only_gfs2_or_only_the_lock_manager_gives_a_warning() {
        let products = |names: &str| BTreeSet::from_iter(names.split_whitespace().map(str::to_owned));
        for (before, after, expected) in [
            ("", "gfs2", Some("Lockstep's GFS2")),
            ("dlm gfs2", "gfs2", Some("Lockstep's GFS2")),
            ("", "dlm", Some("the kernel's GFS2")),
            ("", "dlm gfs2", None),
            ("cluster", "cluster gfs2", None),
            ("dlm gfs2", "", None),
            ("gfs2", "drbd gfs2", None),
        ] {
            let warning = dlm_mismatch(&products(before), &products(after));
            assert_eq!(
                warning.and_then(|text| text.split(" cannot").next()),
                expected,
                "{before} to {after}"
            );
        }
    }
}
