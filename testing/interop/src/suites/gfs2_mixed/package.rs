//! The part of the package that `lockstep links enable dlm gfs2` needs, around the executable under test.

use anyhow::ensure;

use super::node::Node;

/// The package's resource agents, with their paths below /usr/lib/lockstep.
const AGENTS: [(&str, &str); 2] = [
    (
        "dlm/lib/ocf/resource.d/pacemaker/controld",
        include_str!("../../../../../crates/lockstep/agents/controld"),
    ),
    (
        "gfs2/lib/ocf/resource.d/heartbeat/Filesystem",
        include_str!("../../../../../crates/lockstep/agents/Filesystem"),
    ),
];

/// Links the programs of both products as `cargo xtask package` does.
const PROGRAMS: &str = "lockstep --names | while read -r program directory; do
    case $program in *gfs2*) product=gfs2;; *dlm*) product=dlm;; *) continue;; esac
    mkdir -p $product/$directory
    ln -s /usr/bin/lockstep $product/$directory/$program
done";

/// Installs the programs and agents, without manual pages and units, and enables none of them.
pub fn install(node: &Node) -> anyhow::Result<()> {
    // A container shares /usr with the host.
    ensure!(node.is_kernel(), "{node} must start as a kernel node to get the package");
    let agents =
        AGENTS.map(|(path, text)| format!("install -D /dev/null {path}; cat >{path} <<'END'\n{text}END\n"));
    // Without udev, nothing creates the /dev/fuse that would load the module on demand.
    node.run(&format!(
        "modprobe fuse; ln -sf {} /usr/bin/lockstep\n\
         rm -rf /usr/lib/lockstep; mkdir /usr/lib/lockstep; cd /usr/lib/lockstep\n{PROGRAMS}\n{}",
        fixtures::program().display(),
        agents.concat()
    ))
    .map(drop)
}
