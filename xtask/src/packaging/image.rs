//! Builds the CSI driver's container image, and packs its Helm chart.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};
use image_archive::{Image, REPOSITORY, Tree};

use super::{Options, names_directory};
use crate::workspace::Workspace;
use crate::{arm64, process};

const CHART: &str = "lockstep-csi";
const VALUES: &str = "values.yaml";
const ARCHITECTURES: &str = "architectures: [amd64]";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Writes the image of `binary` and the chart beside it, and prints both paths.
pub fn build(workspace: &Workspace, binary: &Path, options: &Options) -> anyhow::Result<()> {
    let scratch = tempfile::tempdir()?;
    let stripped = scratch.path().join("lockstep");
    process::run(arm64::strip(binary)?.arg("-o").args([&stripped, binary]))?;
    let mut image = Image::of_program(&stripped, "lockstep", &["csi"])?;
    for licence in ["LICENSE-APACHE", "LICENSE-MIT"] {
        image.files().add_copy(
            format!("/usr/share/doc/lockstep/{licence}"),
            0o644,
            &workspace.root().join(licence),
        )?;
    }
    let mut archive = options.destination(&workspace.target_dir().join("oci/"))?;
    if names_directory(&archive) {
        archive.push(format!("lockstep_{VERSION}_{}.oci", image.architecture()));
    }
    let chart = archive.with_file_name(format!("{CHART}-{VERSION}.tgz"));
    let contents = [
        image.to_archive(REPOSITORY, VERSION, !options.fast)?,
        pack_chart(workspace.root(), image.architecture())?,
    ];
    for (path, bytes) in [archive, chart].iter().zip(contents) {
        fs::write(path, bytes).with_context(|| format!("writing {}", path.display()))?;
        println!("{}", path.display());
    }
    Ok(())
}

/// The chart selects the nodes of `architecture`.
fn pack_chart(root: &Path, architecture: &str) -> anyhow::Result<Vec<u8>> {
    let charts = root.join("helm");
    let description = fs::read_to_string(charts.join(CHART).join("Chart.yaml"))?;
    ensure!(
        description.contains(&format!("\nversion: {VERSION}\nappVersion: {VERSION}\n")),
        "helm/{CHART}/Chart.yaml must have {VERSION} as its version and appVersion"
    );
    let mut files = Tree::default();
    for directory in [Path::new(CHART), &Path::new(CHART).join("templates")] {
        for entry in fs::read_dir(charts.join(directory))? {
            let entry = entry?;
            if entry.file_name() == VALUES {
                let values = select_architecture(&fs::read_to_string(entry.path())?, architecture)?;
                files.add_file(directory.join(VALUES), 0o644, values.into_bytes());
            } else if entry.file_type()?.is_file() {
                files.add_copy(directory.join(entry.file_name()), 0o644, &entry.path())?;
            }
        }
    }
    Ok(files.to_tgz()?)
}

fn select_architecture(values: &str, architecture: &str) -> anyhow::Result<String> {
    ensure!(values.contains(ARCHITECTURES), "helm/{CHART}/{VALUES} must have the line `{ARCHITECTURES}`");
    Ok(values.replace(ARCHITECTURES, &format!("architectures: [{architecture}]")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chart_has_this_version_and_packs_alike_every_time() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let pack = |architecture| pack_chart(&root, architecture).unwrap();
        assert_eq!(pack("amd64"), pack("amd64"));
        assert_ne!(pack("amd64"), pack("arm64"));
    }
}
