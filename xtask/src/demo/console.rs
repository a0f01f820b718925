//! The web console of a demo that is left running.

use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::demo::lab::Lab;
use crate::demo::story::Plot;

const PORT: u16 = 9955;

/// A forward cannot reach a server's loopback interface, so a relay listens on this port, like an SSH tunnel.
const RELAY_PORT: u16 = 9957;

const WEB_HEADS: &[&str] = &["webHead0", "webHead1", "webHead2"];
const BRICK_SERVERS: &[&str] =
    &["gluster-00", "gluster-01", "gluster-02", "gluster-03", "gluster-04", "gluster-05"];

/// Starts `lockstep-web.service` on every server. Returns the address at which the host reaches the first.
pub fn start(lab: &Lab, plot: Plot) -> anyhow::Result<String> {
    let run = |command: Command, input: &str| -> anyhow::Result<String> {
        let (succeeded, output) = lab.run_with(command, input)?;
        ensure!(succeeded, "{output}");
        Ok(output)
    };
    let (storage, clients): (&[&str], &[&str]) = match plot {
        Plot::Mirror | Plot::Gfs2 => (&["drbd0", "drbd1"], &[]),
        Plot::Gluster => (BRICK_SERVERS, WEB_HEADS),
    };
    let mut options = "--share".to_owned();
    for client in clients {
        let address = run(lab.ssh(client, r"hostname -I | grep -o '192\.168\.50\.[0-9]*'"), "")?;
        options += &format!(" --node {}", address.trim());
    }
    let servers = [storage, clients].concat();
    let scratch = tempfile::tempdir()?;
    let mut create = lab.lockstep(&["tls", "create"]);
    create.arg(scratch.path().join("tls")).args(&servers);
    run(create, "")?;
    for server in &servers {
        // Only the console's files: the storage links stay as the tutorial has set them up.
        for file in ["console.pem", "console-ca.pem"] {
            let text = std::fs::read_to_string(scratch.path().join("tls").join(server).join(file))?;
            let install = format!(
                "groupadd -fr lockstep-view && install -D -m 640 -g lockstep-view <(cat) /etc/lockstep/tls/{file}"
            );
            run(lab.ssh(server, &install), &text)?;
        }
        let enable = "cat > /etc/default/lockstep-web && systemctl enable --now lockstep-web";
        run(lab.ssh(server, enable), &format!("OPTIONS={options}\n"))?;
    }
    let relay = format!(
        "[Service]\nExecStart=socat TCP-LISTEN:{RELAY_PORT},fork,reuseaddr,backlog=64 TCP:127.0.0.1:{PORT}\n\
         [Install]\nWantedBy=multi-user.target\n"
    );
    let enable = "cat > /etc/systemd/system/demo-relay.service && systemctl enable --now demo-relay";
    run(lab.ssh(servers[0], enable), &relay)?;
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    let port = (PORT..PORT + 100).find(is_free).context("no free port")?.to_string();
    run(
        lab.lockstep(&["lab", "forward", "--background", &port, &format!("{}:{RELAY_PORT}", servers[0])]),
        "",
    )?;
    Ok(format!("http://127.0.0.1:{port}/ (served by {})", servers[0]))
}
