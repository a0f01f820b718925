//! The tests of `generic/quick` in a tree of fstests, and what each needs.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};

/// Texts by which a test shows that it uses state of the whole kernel, or does what a container may not.
const KERNEL_STATE: &[&str] = &[
    "sysctl",
    "/proc/locks",
    "ulimit -f",
    "> /proc/sys",
    "swapon",
    "_require_scratch_swapfile",
    "_require_check_dmesg",
    "_require_hugepages",
    "_require_loop",
    "_require_scsi_debug",
];

/// Texts by which a test shows that it empties the kernel's caches, which slows a host but changes nothing.
const DROPS_CACHES: &[&str] = &["drop_caches", "open_by_handle"];

/// Texts by which a test shows that it stacks device-mapper on the scratch device.
const DEVICE_MAPPER: &[&str] = &["_require_dm_target", "_require_dmhugedisk", "_require_log_writes"];

/// Requirements that neither GFS2 nor GlusterFS meets. A test with one of them declines before it uses the kernel.
const ABSENT_FEATURES: &[&str] = &[
    "_require_scratch_reflink",
    "_require_test_reflink",
    "_require_scratch_dedupe",
    "_require_test_dedupe",
    "_require_scratch_encryption",
    "_require_scratch_verity",
    "_require_xfs_io_command exchangerange",
    "_require_scratch_casefold",
    "_require_scratch_dax_mountopt",
];

/// Requirements that only a file system on a block device can meet.
const BLOCK_DEVICE: &[&str] = &["_require_block_device", "_require_scratch_swapfile", "_require_freeze"];

const STRESS: &[&str] = &["fsstress", "fsx", "FSX", "_require_fio", " stress", " enospc"];

/// One test of the group.
pub struct Test {
    /// The name below tests/generic, such as `003`.
    pub number: String,
    pub uses_kernel_state: bool,
    pub uses_device_mapper: bool,
    pub needs_block_device: bool,
    pub is_stress: bool,
}

/// Whether tests in a container may empty the host's caches.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum HostCaches {
    Kept,
    Dropped,
}

impl Test {
    /// Classifies a test by its script.
    pub fn new(number: &str, script: &str, caches: HostCaches) -> Self {
        let is_allowed =
            |line: &str| caches == HostCaches::Dropped && DROPS_CACHES.iter().any(|text| line.contains(text));
        let code = script.lines().filter(|line| !line.trim_start().starts_with('#') && !is_allowed(line));
        let mentions = |texts: &[&str]| code.clone().any(|line| texts.iter().any(|text| line.contains(text)));
        let runs = !mentions(ABSENT_FEATURES);
        Self {
            number: number.to_owned(),
            uses_kernel_state: runs && (mentions(KERNEL_STATE) || mentions(DROPS_CACHES)),
            uses_device_mapper: runs && mentions(DEVICE_MAPPER),
            needs_block_device: mentions(BLOCK_DEVICE) || mentions(DEVICE_MAPPER),
            is_stress: runs && mentions(STRESS),
        }
    }

    /// The name by which `check` knows the test.
    pub fn name(&self) -> String {
        format!("generic/{}", self.number)
    }
}

/// Reads the group from a built tree.
pub fn quick_tests(tree: &Path, caches: HostCaches) -> anyhow::Result<Vec<Test>> {
    for file in ["check", "ltp/fsstress", "tests/generic/group.list"] {
        ensure!(
            tree.join(file).is_file(),
            "{} is not a built tree of fstests: it lacks {file}",
            tree.display()
        );
    }
    let read = |name: &str| {
        let path = tree.join("tests/generic").join(name);
        let bytes = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        anyhow::Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    let groups = read("group.list")?;
    let members = groups.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let number = words.next().filter(|word| word.bytes().all(|byte| byte.is_ascii_digit()))?;
        words.any(|group| group == "quick").then_some(number)
    });
    members.map(|number| Ok(Test::new(number, &read(number)?, caches))).collect()
}
