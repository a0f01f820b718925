//! Configures and starts a cluster on a lab's servers.

use crate::TestLab;

/// The token timeout of test clusters: how long a silent node stays a member.
pub const TOKEN_MS: u64 = 500;

/// A server that runs the witness, which breaks ties between the nodes.
pub struct Witness<'a> {
    /// The name of the lab server that runs the witness. It must not be a cluster node.
    pub server: &'a str,
    pub address: &'a str,
}

/// Configures `nodes`, given by name and address, with a shared key, and starts the witness and all cluster
/// daemons.
#[track_caller]
pub fn start(lab: &TestLab, nodes: &[(&str, &str)], witness: Option<&Witness<'_>>) {
    configure_with_witness(lab, nodes, witness);
    start_configured(lab, nodes, witness);
}

/// Starts the daemons on servers that have their corosync.conf.
#[track_caller]
pub fn start_configured(lab: &TestLab, nodes: &[(&str, &str)], witness: Option<&Witness<'_>>) {
    if let Some(witness) = witness {
        daemon(lab, witness.server, "witness");
    }
    for (name, _) in nodes {
        daemon(lab, name, "cluster daemon");
    }
}

/// Writes corosync.conf and a shared key on all nodes and the witness, without starting anything.
#[track_caller]
pub fn configure_with_witness(lab: &TestLab, nodes: &[(&str, &str)], witness: Option<&Witness<'_>>) {
    let device = witness.map(|witness| format!("    net {{\n      host: {}\n    }}\n", witness.address));
    let third = witness.map(|witness| witness.server);
    configure(lab, nodes, third, device.as_deref(), "  secauth: on\n");
}

/// Configures `nodes` with the shared disk `device` as their witness, without starting anything.
#[track_caller]
pub fn configure_with_disk(lab: &TestLab, nodes: &[(&str, &str)], device: &str) {
    configure(
        lab,
        nodes,
        None,
        Some(&format!("    disk {{\n      device: {device}\n    }}\n")),
        "  secauth: on\n",
    );
}

#[track_caller]
fn configure(lab: &TestLab, nodes: &[(&str, &str)], third: Option<&str>, witness: Option<&str>, totem: &str) {
    let listed: String = (1..)
        .zip(nodes)
        .map(|(id, (name, address))| {
            format!("  node {{\n    ring0_addr: {address}\n    name: {name}\n    nodeid: {id}\n  }}\n")
        })
        .collect();
    let alone = if nodes.len() == 2 { "  two_node: 1\n" } else { "" };
    let quorum =
        witness.map_or(alone.to_owned(), |device| format!("  device {{\n    votes: 1\n{device}  }}\n"));
    let file = format!(
        "totem {{\n  version: 2\n  cluster_name: lab\n{totem}  token: {TOKEN_MS}\n}}\nnodelist {{\n{listed}}}\n\
         quorum {{\n  provider: corosync_votequorum\n{quorum}}}\n"
    );
    lab.inside(nodes[0].0, "rm -f /etc/corosync/authkey && lockstep cluster keygen");
    let key = lab.inside(nodes[0].0, "base64 -w0 /etc/corosync/authkey");
    for server in nodes.iter().map(|(name, _)| *name).chain(third) {
        lab.inside(
            server,
            &format!(
                "mkdir -p /etc/corosync && cat > /etc/corosync/corosync.conf <<'END'\n{file}END\n\
                 umask 077 && rm -f /etc/corosync/authkey && echo {key} | base64 -d > /etc/corosync/authkey"
            ),
        );
    }
}

/// Configures `nodes` and starts upstream Corosync on each.
#[track_caller]
pub fn corosync(lab: &TestLab, nodes: &[(&str, &str)]) {
    configure(
        lab,
        nodes,
        None,
        None,
        "  crypto_cipher: aes256\n  crypto_hash: sha256\n  token_coefficient: 0\n",
    );
    nodes.iter().for_each(|(name, _)| start_corosync(lab, name));
}

/// Starts upstream Corosync on a configured server.
#[track_caller]
pub fn start_corosync(lab: &TestLab, server: &str) {
    lab.inside(server, "mkdir -p /var/lib/corosync /var/log/corosync && corosync");
}

/// Starts upstream Pacemaker on a server that runs Corosync. Its `PATH` excludes Lockstep's tools.
#[track_caller]
pub fn start_pacemaker(lab: &TestLab, server: &str) {
    lab.inside(
        server,
        "mkdir -p /var/lib/pacemaker; cd /var/lib/pacemaker; mkdir -p cib cores pengine blackbox /var/log/pacemaker
         chown -R hacluster:haclient . /var/log/pacemaker
         ln -sf /usr/local/bin/lockstep /usr/sbin/fence_openstack
         PATH=/usr/sbin:/usr/bin:/sbin:/bin setsid pacemakerd -f > /var/log/cluster 2>&1 < /dev/null &",
    );
}

/// Starts `lockstep WORDS…` in the background in a server, logging to /var/log/cluster.
#[track_caller]
pub fn daemon(lab: &TestLab, server: &str, words: &str) {
    lab.inside(server, &format!("setsid lockstep {words} > /var/log/cluster 2>&1 < /dev/null &"));
}
