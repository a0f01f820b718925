//! The verdict before a takeover: whether Lockstep can serve each product as it is configured, on this host.

use std::fmt;
use std::path::Path;

use cluster_conf::Settings;
use serde::Serialize;

use crate::host::Kernel;
use crate::input::Location;
use crate::model::System;
use crate::{Code, Finding, Host, Product, Report, Severity};

/// Whether Lockstep can replace one upstream product (DRBD, GFS2, GlusterFS or the cluster manager) as it is
/// configured on this host.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Verdict {
    pub product: Product,
    /// Whether the files that `lockstep lint` checked configure this product (such as DRBD or GlusterFS) at
    /// all.
    pub configured: bool,
    /// Whether no finding prevents the takeover.
    pub can_be_taken_over: bool,
    /// The reasons of the findings that prevent the takeover.
    pub reasons: Vec<String>,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.product)?;
        match &self.reasons[..] {
            [] if self.configured => f.write_str("can be taken over"),
            [] => f.write_str("can be taken over (not configured)"),
            [only] => write!(f, "cannot be taken over: {only}"),
            [first, rest @ ..] => write!(f, "cannot be taken over: {first} (and {} more)", rest.len()),
        }
    }
}

/// The error that Lockstep cannot replace an upstream product, such as DRBD or GlusterFS, as it is configured
/// on this host. It lists every reason.
#[derive(Debug)]
pub struct Refusal {
    product: Product,
    obstacles: Vec<Finding>,
}

impl Refusal {
    /// Drops those reasons against replacing the upstream software that only say that a file is unreadable.
    /// Returns `None` if no other reason remains.
    pub fn without_unreadable(mut self) -> Option<Self> {
        self.obstacles.retain(|finding| finding.code != Code::Unreadable);
        (!self.obstacles.is_empty()).then_some(self)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} cannot be taken over, and nothing was changed:", self.product)?;
        for Finding { file, line, reason, .. } in &self.obstacles {
            writeln!(f, "  {}", crate::command::printable(&format!("{file}:{line}: {reason}")))?;
        }
        if self.obstacles.iter().all(|finding| finding.product == Some(Product::Cluster)) {
            writeln!(
                f,
                "`lockstep links enable dlm gfs2` keeps Corosync and Pacemaker, and moves one node at a time"
            )?;
        }
        f.write_str("`lockstep lint --takeover` says what to do")
    }
}

impl std::error::Error for Refusal {}

/// Runs the check of `lockstep lint --takeover` on this host, for one product.
///
/// # Errors
/// If the product cannot be taken over.
pub fn require(product: Product) -> Result<(), Refusal> {
    let report = crate::check_takeover(Path::new("/"), &Host::local());
    let obstacles: Vec<Finding> = obstacles(&report, product).cloned().collect();
    if obstacles.is_empty() { Ok(()) } else { Err(Refusal { product, obstacles }) }
}

/// Whether this host's configuration has a `controld` resource, or a mount that needs the DLM.
pub fn uses_dlm() -> bool {
    crate::examine(Path::new("/"), None, &mut Report::default()).is_some_and(|system| system.uses_dlm())
}

/// Returns the lint findings that keep Lockstep from replacing the upstream `product`. Mistakes that affect
/// upstream in the same way, such as a blocked port, are not among them.
fn obstacles(report: &Report, product: Product) -> impl Iterator<Item = &Finding> {
    report.findings.iter().filter(move |finding| {
        let is_obstacle = matches!(
            finding.code,
            Code::Unreadable
                | Code::Syntax
                | Code::Invalid
                | Code::Unsupported
                | Code::ProgramMissing
                | Code::HostUnfit
        );
        let concerns = match (product, finding.product) {
            // The cluster daemon contains the lock manager, but ignores the settings of `dlm_controld`.
            (Product::Cluster, Some(Product::Dlm)) => finding.needs_kernel_dlm,
            // An unreadable CIB may hide another user of the kernel's DLM.
            (Product::Dlm, Some(Product::Cluster)) => finding.code == Code::Unreadable,
            (_, owner) => owner == Some(product),
        };
        is_obstacle && finding.severity == Severity::Error && concerns
    })
}

/// Returns the file and line at which the configuration of `product` (such as DRBD or GlusterFS) begins, or
/// `None` if it is not configured.
fn configured_at(system: &System, product: Product) -> Option<&Location> {
    match product {
        Product::Drbd => system.drbd.first().map(|resource| &resource.at),
        Product::Gfs2 => mounted_at(system, product),
        Product::Gluster => {
            system.gluster.volumes.first().map(|volume| &volume.at).or(mounted_at(system, product))
        }
        Product::Cluster => {
            let resource = || Some(&system.cib.as_ref()?.primitives.first()?.at);
            system.cluster().map(|cluster| &cluster.totem_at).or_else(resource)
        }
        Product::Dlm => {
            let resource =
                system.cib.iter().flat_map(|cib| cib.of_agent("controld")).map(|primitive| &primitive.at);
            resource
                .chain(system.mounts.iter().filter(|mount| mount.needs_dlm()).map(|mount| &mount.at))
                .next()
        }
    }
}

fn mounted_at(system: &System, product: Product) -> Option<&Location> {
    system
        .mounts
        .iter()
        .find(|mount| Product::of_file_system(&mount.kind) == Some(product))
        .map(|mount| &mount.at)
}

/// Returns which of DRBD, GFS2, GlusterFS and the cluster manager are configured in the files that `lockstep
/// lint` has read.
pub(crate) fn configured(system: &System) -> Vec<Product> {
    Product::ALL.into_iter().filter(|product| configured_at(system, *product).is_some()).collect()
}

/// The oldest Linux version on which Lockstep's implementation of `product` runs; docs/install.md has the
/// reasons.
fn oldest_kernel(product: Product) -> Kernel {
    match product {
        Product::Drbd => (5, 8),
        Product::Gluster => (5, 6),
        Product::Gfs2 | Product::Cluster | Product::Dlm => (5, 3),
    }
}

/// Reports what the host lacks, such as a recent kernel or /dev/fuse, for Lockstep to run the software that
/// `system` configures.
pub(crate) fn check_host(system: &System, host: &Host, report: &mut Report) {
    for product in Product::ALL {
        let Some(at) = configured_at(system, product) else { continue };
        let needs_fuse = product == Product::Drbd || mounted_at(system, product).is_some();
        report.about(product, |report| {
            if let Some((major, minor)) = host.kernel().filter(|kernel| *kernel < oldest_kernel(product)) {
                let (needed_major, needed_minor) = oldest_kernel(product);
                let reason = format!(
                    "this host runs Linux {major}.{minor}, and Lockstep needs {needed_major}.{needed_minor}"
                );
                report.add(Code::HostUnfit, at, reason).mend("boot a newer kernel");
            }
            if needs_fuse && host.lacks("/dev/fuse") {
                report.add(Code::HostUnfit, at, "this host has no /dev/fuse").mend("run `modprobe fuse`");
            }
            if product == Product::Drbd && host.lacks("/dev/loop-control") {
                let reason = "this host has no /dev/loop-control, and a mirror's device is a loop device";
                report.add(Code::HostUnfit, at, reason).mend("run `modprobe loop`");
            }
        });
    }
}

/// Reports a key file or a device that the cluster daemon needs at startup, if `lacks` says that its path
/// does not exist.
pub(crate) fn check_cluster_files(
    system: &System,
    settings: &Settings,
    lacks: impl Fn(&Path) -> bool,
    report: &mut Report,
) {
    let Some(at) = configured_at(system, Product::Cluster) else { return };
    if settings.is_secured && lacks(&settings.key_file) {
        let reason = format!("the cluster's key {} is not on this host", settings.key_file.display());
        report
            .add(Code::HostUnfit, at, reason)
            .mend("copy it from another node, or run `lockstep cluster keygen`");
    }
    if let Some(device) = settings.watchdog.as_deref().filter(|device| lacks(device)) {
        let reason = format!("this host has no watchdog {}", device.display());
        report.add(Code::HostUnfit, at, reason).mend("load its driver, or remove watchdog_device");
    }
}

/// Adds to a lint report whether Lockstep can replace each of DRBD, GFS2, GlusterFS and the cluster manager.
/// Findings about unsupported settings and missing programs become errors first.
pub(crate) fn judge(configured: &[Product], report: &mut Report) {
    for finding in &mut report.findings {
        if matches!(finding.code, Code::Unsupported | Code::ProgramMissing) {
            finding.severity = Severity::Error;
        }
    }
    report.sort();
    let verdict = |product: Product| {
        let reasons: Vec<String> = obstacles(report, product).map(|finding| finding.reason.clone()).collect();
        let configured = configured.contains(&product) || !reasons.is_empty();
        Verdict { product, configured, can_be_taken_over: reasons.is_empty(), reasons }
    };
    report.products = Product::ALL.map(verdict).into();
}
