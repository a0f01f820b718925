//! Builds DRBD resources between alpha and bravo.

use super::machine::Name;
use super::site::Site;

/// The script that writes the configuration of resource `rMINOR`, with further sections in `options`.
pub fn configuration(minor: u8, disk: &str, options: &str) -> String {
    let port = 7788 + u16::from(minor);
    format!(
        "cat > /etc/drbd.d/r{minor}.res << END
resource r{minor} {{
    device /dev/drbd{minor};
    disk {disk};
    meta-disk internal;
    {options}
    on alpha {{ address 10.0.0.2:{port}; }}
    on bravo {{ address 10.0.0.3:{port}; }}
}}
END"
    )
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
