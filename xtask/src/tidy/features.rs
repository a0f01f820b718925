//! Checks that the crate `unified-features` has every third-party dependency of the workspace.

use std::collections::BTreeSet;

use cargo_metadata::Dependency;

use crate::workspace::{UNIFIED_FEATURES, Workspace};

pub fn check(workspace: &Workspace, violations: &mut Vec<String>) {
    let unified: &[Dependency] =
        workspace.member(UNIFIED_FEATURES).map_or(&[], |package| &package.dependencies);
    let is_unified = |used: &Dependency| {
        unified.iter().any(|listed| {
            listed.name == used.name && used.features.iter().all(|feature| listed.features.contains(feature))
        })
    };
    let others = workspace.members().iter().filter(|package| package.name.as_str() != UNIFIED_FEATURES);
    let used: Vec<&Dependency> = others
        .flat_map(|package| &package.dependencies)
        // An optional dependency is not part of the shared build.
        .filter(|dependency| dependency.path.is_none() && !dependency.optional)
        .collect();
    let missing: BTreeSet<&str> =
        used.iter().filter(|used| !is_unified(used)).map(|used| used.name.as_str()).collect();
    for name in missing {
        violations.push(format!(
            "testing/{UNIFIED_FEATURES}/Cargo.toml: add `{name}` with all features that are used"
        ));
    }
    for unused in unified.iter().filter(|listed| used.iter().all(|used| used.name != listed.name)) {
        violations.push(format!(
            "testing/{UNIFIED_FEATURES}/Cargo.toml: remove `{}`, which no crate uses",
            unused.name
        ));
    }
}
