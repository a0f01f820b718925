//! The images and flavors that servers boot from, as the tutorial's cloud listed them in 2013.

use uuid::{Uuid, uuid};

use crate::era::{self, Distribution};
use crate::error::{Error, Result};
use crate::state::Server;

/// An image for `nova boot --image` in the test lab. It selects the files that a server gets in addition to
/// the host's, and whether Lockstep's tools print the output formats of 2013.
#[derive(Debug)]
pub struct Image {
    /// The image's id, which `nova boot --image` accepts as well as its name.
    pub id: Uuid,
    /// The image's name, which `nova boot --image` accepts as well as its id.
    pub name: &'static str,
    /// The value of `LOCKSTEP_ERA` in servers of this image, if it is set.
    pub era: Option<&'static str>,
    /// The Linux distribution that servers of this image imitate, if any. Its commands and files are added to
    /// those that they share with the host.
    pub distribution: Option<&'static Distribution>,
}

/// The images from which the test lab's servers can boot. Each is an overlay of the host's root file system.
/// The first two also make Lockstep's tools print the output formats of 2013.
pub const IMAGES: &[Image] = &[
    Image {
        id: uuid!("5cebb13a-f783-4f8c-8058-c4182c724ccd"),
        name: "Ubuntu 12.04 LTS (Precise Pangolin)",
        era: Some("2013"),
        distribution: Some(&era::UBUNTU),
    },
    Image {
        id: uuid!("c195ef3b-9195-4474-b6f7-16e5bd86acd0"),
        name: "CentOS 6.3",
        era: Some("2013"),
        distribution: Some(&era::CENTOS),
    },
    Image {
        id: uuid!("6c6f636b-7374-4570-8000-000000000001"),
        name: "This system",
        era: None,
        distribution: None,
    },
    Image { id: ORIGINALS, name: "Originals", era: None, distribution: None },
];

/// The image in which the host's upstream drbd-utils, glusterfs and gfs2-utils take precedence over Lockstep,
/// for comparisons.
pub const ORIGINALS: Uuid = uuid!("6c6f636b-7374-4570-8000-000000000002");

/// An OpenStack-style flavor for `nova boot --flavor`: the memory, CPU and bandwidth limits of a server in
/// the test lab.
#[derive(Debug)]
pub struct Flavor {
    /// The flavor's number, which `nova boot --flavor` accepts as well as its name.
    pub id: u32,
    /// The flavor's name, which `nova boot --flavor` accepts as well as its number.
    pub name: &'static str,
    pub memory_mib: u64,
    /// The root disk size that `nova` displays. It is not enforced: a lab server's root file system is as
    /// large as the host's.
    pub disk_gb: u32,
    /// The CPU quota, in processors. It is capped at the number that the host has.
    pub vcpus: u32,
    /// The bandwidth limit of the interface on the network `public`, in each direction.
    pub public_mbit_per_s: u32,
}

impl Flavor {
    /// The bandwidth as novaclient lists it: in units of 10 Mb/s.
    pub fn rxtx_factor(&self) -> f64 {
        f64::from(self.public_mbit_per_s) / 10.0
    }
}

/// All flavors, smallest first.
pub const FLAVORS: &[Flavor] = &[
    Flavor {
        id: 2,
        name: "512MB Standard Instance",
        memory_mib: 512,
        disk_gb: 20,
        vcpus: 1,
        public_mbit_per_s: 20,
    },
    Flavor {
        id: 3,
        name: "1GB Standard Instance",
        memory_mib: 1024,
        disk_gb: 40,
        vcpus: 1,
        public_mbit_per_s: 30,
    },
    Flavor {
        id: 4,
        name: "2GB Standard Instance",
        memory_mib: 2048,
        disk_gb: 80,
        vcpus: 2,
        public_mbit_per_s: 60,
    },
    Flavor {
        id: 5,
        name: "4GB Standard Instance",
        memory_mib: 4096,
        disk_gb: 160,
        vcpus: 2,
        public_mbit_per_s: 100,
    },
    Flavor {
        id: 6,
        name: "8GB Standard Instance",
        memory_mib: 8192,
        disk_gb: 320,
        vcpus: 4,
        public_mbit_per_s: 150,
    },
    Flavor {
        id: 7,
        name: "15GB Standard Instance",
        memory_mib: 15360,
        disk_gb: 620,
        vcpus: 6,
        public_mbit_per_s: 200,
    },
    Flavor {
        id: 8,
        name: "30GB Standard Instance",
        memory_mib: 30720,
        disk_gb: 1200,
        vcpus: 8,
        public_mbit_per_s: 300,
    },
];

/// Finds an image by id or name. The error lists the available images.
pub fn image(wanted: &str) -> Result<&'static Image> {
    IMAGES
        .iter()
        .find(|image| image.name == wanted || image.id.to_string() == wanted.to_lowercase())
        .ok_or_else(|| {
            let known: Vec<String> =
                IMAGES.iter().map(|image| format!("{} ({})", image.id, image.name)).collect();
            Error::refused(format!("--image {wanted}: no such image; images: {}", known.join(", ")))
        })
}

/// Finds a flavor by number or name. The error lists the available flavors.
pub fn flavor(wanted: &str) -> Result<&'static Flavor> {
    FLAVORS.iter().find(|flavor| flavor.name == wanted || flavor.id.to_string() == wanted).ok_or_else(|| {
        let known: Vec<String> =
            FLAVORS.iter().map(|flavor| format!("{} ({})", flavor.id, flavor.name)).collect();
        Error::refused(format!("--flavor {wanted}: no such flavor; flavors: {}", known.join(", ")))
    })
}

/// Returns a server's flavor, or the smallest one if this version does not know the recorded id.
pub fn flavor_of(server: &Server) -> &'static Flavor {
    FLAVORS.iter().find(|flavor| flavor.id == server.flavor).unwrap_or(&FLAVORS[0])
}

/// Returns the last octet of the IPv4 address that the server of this name had in the 2013 tutorial whose
/// cloud the test lab imitates, or `None` if it had no such server.
pub fn tutorial_host_octet(server: &str) -> Option<u8> {
    match server {
        "drbd0" => Some(4),
        "drbd1" | "gluster-00" => Some(3),
        "gluster-01" => Some(2),
        "gluster-02" => Some(6),
        "gluster-03" => Some(5),
        _ => None,
    }
}
