//! The layer of each crate, and the rule that dependencies point to lower layers.

use cargo_metadata::camino::Utf8Path;
use cargo_metadata::{DependencyKind, Package};

/// The architectural layers of the workspace's crates, from the lowest to the highest. No crate may depend on
/// a higher layer.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Layer {
    /// The layer of crates with small types and functions that do no I/O. Every other layer may use them.
    Base,
    /// The layer of crates that encode and decode on-disk and wire formats.
    Format,
    /// The layer of crates that define the protocol between a daemon and its clients.
    Api,
    /// The layer of crates that implement state machines without I/O.
    Engine,
    /// The layer of crates that provide access to the operating system.
    System,
    /// The layer of crates with code that several programs share.
    Library,
    /// The layer of crates that implement daemons and command-line tools.
    Program,
    /// The layer of the crate that links all programs into the `lockstep` executable.
    Binary,
    /// The topmost layer of crates: tests, benchmarks and xtask.
    Test,
}

/// Assigns each crate of the workspace to an architectural layer, which limits what it may depend on.
const LAYERS: &[(Layer, &[&str])] = &[
    (Layer::Base, &["fxhash", "protobuf", "support", "units", "xml-escape"]),
    (
        Layer::Format,
        &[
            "cluster-format",
            "cluster-model",
            "drbd-format",
            "gfs2-format",
            "gluster-conf",
            "gluster-erasure",
            "gluster-format",
            "raft-proto",
        ],
    ),
    (Layer::Api, &["cluster-api", "cluster-manager-api", "drbd-api", "gluster-api"]),
    (
        Layer::Engine,
        &[
            "cluster-controller",
            "cluster-engine",
            "cluster-scheduler",
            "drbd-engine",
            "gluster-client",
            "gluster-engine",
            "gluster-repair",
            "gluster-sets",
        ],
    ),
    (
        Layer::System,
        &[
            "block",
            "capabilities",
            "cli",
            "cluster-bindings",
            "conf",
            "control",
            "fuse",
            "gluster-rpc",
            "http-server",
            "logging",
            "nbd",
            "observe",
            "os",
            "shared-memory",
            "signatures",
            "threads",
            "tls",
            "ublk",
        ],
    ),
    (
        Layer::Library,
        &[
            "cluster-agents",
            "cluster-cib",
            "cluster-conf",
            "drbd-conf",
            "front",
            "gfs2-check",
            "gfs2-fs",
            "gfs2-reader",
            "gluster-brick",
            "gluster-connections",
            "gluster-geo",
            "gluster-mount-options",
            "mount-options",
            "supervisor",
        ],
    ),
    (
        Layer::Program,
        &[
            "bundle",
            "cluster-node",
            "cluster-sbd",
            "cluster-tools",
            "drbd-node",
            "drbd-tools",
            "gfs2-mount",
            "gfs2-tools",
            "gluster-csi",
            "gluster-daemons",
            "gluster-mount",
            "gluster-node",
            "gluster-tools",
            "installation",
            "lab",
            "lint",
            "metrics",
            "siege",
            "status",
            "tls-admin",
            "web",
        ],
    ),
    (Layer::Binary, &["lockstep"]),
    (
        Layer::Test,
        &[
            "bench",
            "certificates",
            "checked-writer",
            "fixtures",
            "fuzz",
            "gfs2-images",
            "history",
            "image-archive",
            "interop",
            "memory-fs",
            "mirror",
            "procedures",
            "sim",
            "testing-lab",
            "tree",
            "uml-kernel",
            "unified-features",
            "xtask",
        ],
    ),
];

/// The exceptions to the rule that a crate depends only on lower architectural layers: pairs of a crate and a
/// dependency in the same layer.
const WITHIN_LAYER: &[(&str, &str)] = &[
    ("cluster-agents", "cluster-cib"),
    ("cluster-agents", "cluster-conf"),
    ("cluster-node", "cluster-sbd"),
    ("cluster-controller", "cluster-scheduler"),
    ("fuse", "block"),
    ("gfs2-check", "gfs2-fs"),
    ("gluster-client", "gluster-sets"),
    ("gluster-conf", "gluster-format"),
    ("gluster-connections", "gluster-mount-options"),
    ("gluster-mount-options", "mount-options"),
    ("gluster-repair", "gluster-client"),
    ("gluster-repair", "gluster-sets"),
    ("gluster-rpc", "logging"),
    ("gluster-rpc", "observe"),
    ("gluster-rpc", "tls"),
    ("installation", "lint"),
    ("lint", "cluster-sbd"),
    ("metrics", "status"),
    ("nbd", "block"),
    ("observe", "control"),
    ("observe", "os"),
    ("status", "cluster-sbd"),
    ("threads", "os"),
    ("tls", "observe"),
    ("tls-admin", "status"),
    ("ublk", "block"),
    ("web", "status"),
];

/// The permitted dependencies on engine crates (state machines without I/O): pairs of a crate and an
/// engine that it runs.
const ENGINE_DRIVERS: &[(&str, &str)] = &[
    ("cluster-controller", "cluster-scheduler"),
    ("cluster-node", "cluster-controller"),
    ("cluster-node", "cluster-engine"),
    ("cluster-tools", "cluster-scheduler"),
    ("drbd-node", "drbd-engine"),
    ("gluster-client", "gluster-sets"),
    ("gluster-connections", "gluster-client"),
    ("gluster-daemons", "gluster-client"),
    ("gluster-daemons", "gluster-repair"),
    ("gluster-geo", "gluster-client"),
    ("gluster-mount", "gluster-client"),
    ("gluster-node", "gluster-client"),
    ("gluster-node", "gluster-engine"),
    ("gluster-repair", "gluster-client"),
    ("gluster-repair", "gluster-sets"),
];

const PRODUCTS: [&str; 4] = ["cluster", "drbd", "gfs2", "gluster"];

/// The shared crates that may depend on crates specific to DRBD, GFS2, GlusterFS or the cluster manager. All
/// other shared crates must be independent of those.
const CROSS_PRODUCT: &[&str] = &["installation", "lint", "lockstep", "metrics", "status"];

fn layer(name: &str) -> Option<Layer> {
    LAYERS.iter().find(|(_, crates)| crates.contains(&name)).map(|(layer, _)| *layer)
}

fn product(name: &str) -> Option<&str> {
    name.split_once('-').map(|(prefix, _)| prefix).filter(|prefix| PRODUCTS.contains(prefix))
}

/// Whether the crate must do without files, sockets, threads and clocks.
pub fn is_pure(name: &str) -> bool {
    layer(name).is_some_and(|layer| layer <= Layer::Engine)
}

/// Checks that every member has a layer, and that every dependency between members is permitted.
pub fn check(members: &[Package], violations: &mut Vec<String>) {
    for package in members {
        let name = &package.name;
        if layer(name).is_none() {
            violations.push(format!("crate `{name}` has no layer: add it to LAYERS in {}", file!()));
        }
        // A crate's tests may use any crate.
        for dependency in package.dependencies.iter().filter(|d| d.kind != DependencyKind::Development) {
            let directories = package.manifest_path.parent().zip(dependency.path.as_deref());
            let by_directory = directories.and_then(|(from, to)| directory_violation(from, to));
            if let Some(reason) = by_directory.or_else(|| violation(name, &dependency.name)) {
                violations.push(format!("{name} must not depend on {}: {reason}", dependency.name));
            }
        }
    }
}

/// Keeps the products, and the platform below them, independent of crates/operations. The arguments are the
/// directories of a crate and of its dependency.
fn directory_violation(from: &Utf8Path, to: &Utf8Path) -> Option<&'static str> {
    let upper = from.parent()?.file_name()?;
    let lower = to.parent()?.file_name()?;
    (lower == "operations" && (PRODUCTS.contains(&upper) || upper == "platform")).then_some(
        "products and the platform are independent of crates/operations; let `lockstep` join the two",
    )
}

/// Returns the text of the architectural rule that forbids the crate `from` to depend on the crate `to`, if
/// there is one.
fn violation(from: &str, to: &str) -> Option<&'static str> {
    let upper = layer(from)?;
    let lower = layer(to)?;
    if upper == Layer::Test {
        return (lower == Layer::Binary).then_some("tests run the binary instead of linking it");
    }
    if lower > upper {
        return Some("dependencies point to lower layers");
    }
    if lower == upper && !WITHIN_LAYER.contains(&(from, to)) {
        return Some(match upper {
            Layer::Program => {
                "daemons and tools communicate through `control` sockets instead of linking each other"
            }
            _ => "both crates are in the same layer",
        });
    }
    if upper <= Layer::Engine && product(to).is_some() && product(from) != product(to) {
        return Some("an engine or a protocol uses only its own product's crates");
    }
    if lower == Layer::Engine && !ENGINE_DRIVERS.contains(&(from, to)) {
        return Some("only the daemon that drives an engine links it; clients use the product's `api` crate");
    }
    if product(from).is_none() && product(to).is_some() && !CROSS_PRODUCT.contains(&from) {
        return Some("shared crates are independent of the products");
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{directory_violation, violation};

    #[test]
    fn no_product_depends_on_operations() {
        for (from, to, is_allowed) in [
            ("crates/cluster/node", "crates/operations/status", false),
            ("crates/drbd/tools", "crates/operations/lint", false),
            ("crates/gfs2/mount", "crates/operations/metrics", false),
            ("crates/gluster/tools", "crates/operations/lint", false),
            ("crates/platform/tls", "crates/operations/tls-admin", false),
            ("crates/gfs2/mount", "crates/platform/mount-options", true),
            ("crates/operations/lint", "crates/gluster/conf", true),
            ("crates/operations/web", "crates/operations/status", true),
            ("crates/lockstep", "crates/operations/lint", true),
            ("testing/fuzz", "crates/operations/lint", true),
        ] {
            assert_eq!(directory_violation(from.into(), to.into()).is_none(), is_allowed, "{from} -> {to}");
        }
    }

    #[test]
    fn dependencies_point_to_lower_layers() {
        for (from, to) in [
            ("drbd-engine", "drbd-format"),
            ("drbd-node", "front"),
            ("fuse", "block"),
            ("lockstep", "drbd-node"),
            ("drbd-tools", "drbd-api"),
            ("sim", "drbd-node"),
        ] {
            assert_eq!(violation(from, to), None, "{from} -> {to}");
        }
        for (from, to) in [
            ("drbd-format", "drbd-engine"),
            ("block", "fuse"),
            ("drbd-tools", "drbd-node"),
            ("front", "drbd-engine"),
            ("lab", "drbd-tools"),
            ("interop", "lockstep"),
            ("drbd-engine", "gfs2-format"),
            ("drbd-tools", "drbd-engine"),
            ("gfs2-mount", "cluster-engine"),
        ] {
            assert!(violation(from, to).is_some(), "{from} -> {to}");
        }
    }
}
