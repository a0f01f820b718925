//! The file systems under test. check.sh creates them by name.

use super::catalog::Test;

/// The product that a target belongs to.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Product {
    Gfs2,
    Gluster,
}

/// Whose programs serve a target.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Implementation {
    Lockstep,
    Original,
}

impl Implementation {
    pub fn word(self) -> &'static str {
        match self {
            Self::Lockstep => "lockstep",
            Self::Original => "original",
        }
    }
}

/// The kernel on which a test runs.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub enum Kernel {
    Host,
    Guest,
}

/// One configuration of a file system.
pub struct Target {
    pub name: &'static str,
    pub product: Product,
}

pub const TARGETS: &[Target] = &[
    Target { name: "gfs2", product: Product::Gfs2 },
    Target { name: "gfs2-shared", product: Product::Gfs2 },
    Target { name: "replicated", product: Product::Gluster },
    Target { name: "distributed", product: Product::Gluster },
    Target { name: "sharded", product: Product::Gluster },
    Target { name: "dispersed", product: Product::Gluster },
];

impl Target {
    /// The name of a test on this target, which is printed with its result and which `--only` matches.
    pub fn case(&self, test: &Test) -> String {
        format!("{}/{}", self.name, test.number)
    }

    pub fn kernel(&self, implementation: Implementation, test: &Test) -> Kernel {
        let needs_guest = match (self.product, implementation) {
            (Product::Gfs2, Implementation::Original) => true,
            (Product::Gfs2, Implementation::Lockstep) => test.uses_kernel_state || test.uses_device_mapper,
            (Product::Gluster, _) => test.uses_kernel_state && !test.needs_block_device,
        };
        if needs_guest { Kernel::Guest } else { Kernel::Host }
    }

    /// Whether `--quick` selects the test.
    pub fn is_quick(&self, test: &Test) -> bool {
        !test.is_stress && self.kernel(Implementation::Lockstep, test) == Kernel::Host
    }
}
