//! Builds DRBD resources between alpha and bravo.

use fixtures::mirror;

use super::machine::Name;
use super::site::Site;

/// The script that writes the configuration of resource `rMINOR`, with further sections in `options`.
pub fn configuration(minor: u8, disk: &str, options: &str) -> String {
    let resource = mirror::resource(minor, disk, [("alpha", "10.0.0.2"), ("bravo", "10.0.0.3")], options);
    format!("cat > /etc/drbd.d/r{minor}.res << END\n{resource}END")
}

/// Creates the resource on blank disks, and promotes alpha.
pub fn create(site: &Site, minor: u8, disk: &str, options: &str) -> anyhow::Result<()> {
    let configuration = configuration(minor, disk, options);
    // The original would report the new device to its makers.
    site.both(&format!(
        "{configuration}
        echo 'global {{ usage-count no; }} include \"drbd.d/*.res\";' > /etc/drbd.conf
        drbdadm create-md r{minor}; drbdadm up r{minor}; sync -f /"
    ))?;
    let promote = format!(
        "drbdadm wait-connect r{minor}; drbdadm new-current-uuid --clear-bitmap r{minor}; drbdadm primary r{minor}"
    );
    site.guest(Name::Alpha).run(&promote).map(drop)
}
