//! A pool and a client whose hosts each have a certificate.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use certificates::{AUTHORITY, CURRENT, Identity, RSA, concatenate};
use fixtures::container_pool::{Implementation, Pool};
use fixtures::subprocess::{Finished, output};
use tempfile::TempDir;

/// The bricks of the volume `v`, of which a pool with one server has the first.
pub const BRICKS: [&str; 2] = ["gluster-00-servers:/srv/brick", "gluster-01-servers:/srv/brick"];

const TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, Debug)]
pub enum Host {
    Server(usize),
    Client,
}

impl Host {
    /// The common name in the host's certificate.
    pub fn name(self) -> String {
        match self {
            Self::Server(number) => format!("gluster-{number:02}"),
            Self::Client => "web0".to_owned(),
        }
    }
}

/// How the hosts' certificates are made.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Trust {
    /// Each is self-signed, and glusterfs.ca lists them all.
    SelfSigned,
    /// They are of version 1, and glusterfs.ca has their issuer.
    Authority,
    /// Two intermediate authorities lie between them and the root.
    LongChain,
}

pub struct Site {
    pool: Pool,
    implementations: Vec<Implementation>,
    trust: Trust,
    /// The issuer of the hosts' certificates, unless they are self-signed.
    pub issuer: Identity,
    /// The servers' identities, then the client's.
    identities: Vec<Identity>,
    /// Where the installed GlusterFS looks for its certificate.
    directory: &'static str,
    scratch: TempDir,
}

/// Reads the directory from GlusterFS's transport library, into which it is compiled.
fn directory_of_the_original() -> anyhow::Result<&'static str> {
    let translators = output(Command::new("glusterfs").arg("--print-xlatordir"))?;
    let library = std::fs::read(Path::new(translators.trim()).join("../rpc-transport/socket.so"))?;
    let text = String::from_utf8_lossy(&library);
    let is_named = |directory: &&str| text.contains(&format!("{directory}/glusterfs.pem"));
    ["/etc/ssl", "/usr/lib/ssl"].into_iter().find(is_named).context("GlusterFS uses an unknown directory")
}

impl Site {
    /// Starts the servers, which are not peers yet, and installs the certificates.
    pub fn start(implementations: &[Implementation], trust: Trust) -> anyhow::Result<Self> {
        let scratch = tempfile::tempdir()?;
        let key = |name: &str| Identity::new(scratch.path(), name, RSA);
        let mut issuer = key("root")?.self_signed()?;
        let mut authorities = vec![issuer.clone()];
        if trust == Trust::LongChain {
            for name in ["upper", "lower"].into_iter() {
                issuer = key(name)?.issued_by(&issuer, CURRENT, AUTHORITY)?;
                authorities.push(issuer.clone());
            }
        }
        let mut site = Self {
            pool: Pool::start(implementations)?,
            implementations: implementations.to_vec(),
            trust,
            issuer,
            identities: Vec::new(),
            directory: directory_of_the_original()?,
            scratch,
        };
        for host in site.hosts() {
            let identity = match trust {
                Trust::SelfSigned => site.new_key(host)?.self_signed()?,
                _ => site.new_key(host)?.issued_by(&site.issuer, CURRENT, "")?,
            };
            site.identities.push(identity);
        }
        let trusted: &[Identity] = if trust == Trust::SelfSigned { &site.identities } else { &authorities };
        concatenate(&trusted.iter().collect::<Vec<&Identity>>(), &site.scratch("glusterfs.ca"))?;
        // Each host has an /etc of its own, but shares /usr.
        site.on_all_hosts(
            "mkdir /run/ssl; cp -a /usr/lib/ssl/. /run/ssl; mount --bind /run/ssl /usr/lib/ssl
            rm -f /etc/ssl/glusterfs.* /usr/lib/ssl/glusterfs.*",
        )?;
        site.hosts().into_iter().try_for_each(|host| site.install(host, site.identity(host)))?;
        Ok(site)
    }

    pub fn hosts(&self) -> Vec<Host> {
        (0..self.implementations.len()).map(Host::Server).chain([Host::Client]).collect()
    }

    pub const fn directory(&self) -> &'static str {
        self.directory
    }

    /// A path that all hosts share.
    pub fn scratch(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    pub fn new_key(&self, host: Host) -> anyhow::Result<Identity> {
        Identity::new(self.scratch.path(), &host.name(), RSA)
    }

    /// The identity with which a host has started.
    pub fn identity(&self, host: Host) -> &Identity {
        &self.identities[if let Host::Server(number) = host { number } else { self.implementations.len() }]
    }

    /// Gives a host its three files.
    pub fn install(&self, host: Host, identity: &Identity) -> anyhow::Result<()> {
        let files =
            [(identity.certificate(), "pem"), (identity.key(), "key"), (self.scratch("glusterfs.ca"), "ca")];
        let copies = files
            .map(|(from, suffix)| format!("cp {} {}/glusterfs.{suffix}", from.display(), self.directory));
        self.run(host, &copies.join("\n")).map(drop)
    }

    pub fn finish(&self, host: Host, script: &str) -> anyhow::Result<Finished> {
        match host {
            Host::Server(number) => self.pool.finish(number, script),
            Host::Client => self.pool.finish_at_client(script),
        }
    }

    /// Runs a script, all of whose commands must succeed, and returns its standard output.
    pub fn run(&self, host: Host, script: &str) -> anyhow::Result<String> {
        match host {
            Host::Server(number) => self.pool.run(number, script),
            Host::Client => self.pool.run_at_client(script),
        }
    }

    pub fn on_all_hosts(&self, script: &str) -> anyhow::Result<()> {
        self.hosts().into_iter().try_for_each(|host| self.run(host, script).map(drop))
    }

    /// Repeats a script until its output contains `text`.
    pub fn expect(&self, host: Host, script: &str, text: &str) -> anyhow::Result<()> {
        let start = Instant::now();
        loop {
            let Finished { stdout, stderr, .. } = self.finish(host, script)?;
            if stdout.contains(text) || stderr.contains(text) {
                return Ok(());
            }
            if start.elapsed() > TIMEOUT {
                bail!("{host:?}: no `{text}` in the output of: {script}\n{stdout}{stderr}");
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    fn status_command() -> String {
        format!("{} status --json", fixtures::program().display())
    }

    pub fn status(&self, host: Host) -> anyhow::Result<String> {
        let Finished { stdout, stderr, .. } = self.finish(host, &Self::status_command())?;
        ensure!(stdout.starts_with('{'), "{host:?}: no status: {stderr}");
        Ok(stdout)
    }

    pub fn expect_status(&self, host: Host, text: &str) -> anyhow::Result<()> {
        self.expect(host, &Self::status_command(), text)
    }

    pub fn restart_glusterd(&self, implementations: &[Implementation]) -> anyhow::Result<()> {
        implementations.iter().enumerate().try_for_each(|(number, implementation)| {
            self.pool.stop_glusterd(number)?;
            self.pool.start_glusterd(number, *implementation)
        })
    }

    /// Turns on management encryption on all hosts.
    pub fn secure_management(&self) -> anyhow::Result<()> {
        let line =
            if self.trust == Trust::LongChain { "option transport.socket.ssl-cert-depth 2" } else { "" };
        self.on_all_hosts(&format!("echo '{line}' >/var/lib/glusterd/secure-access"))?;
        self.restart_glusterd(&self.implementations)
    }

    pub fn wait_until_connected(&self) -> anyhow::Result<()> {
        self.pool.join(self.implementations.len())
    }

    /// Joins the servers, and starts the volume `v` with a replica on each and TLS turned on.
    pub fn serve_replicas(&self) -> anyhow::Result<()> {
        self.serve_replicas_with("gluster volume set v server.ssl on; gluster volume set v client.ssl on")
    }

    /// Joins the servers, creates the volume `v` with a replica on each, runs `settings`, and starts it.
    pub fn serve_replicas_with(&self, settings: &str) -> anyhow::Result<()> {
        self.wait_until_connected()?;
        let bricks = &BRICKS[..self.implementations.len()];
        let layout = if bricks.len() > 1 { "replica 2" } else { "" };
        let create = format!("gluster --mode=script volume create v {layout} {}", bricks.join(" "));
        self.run(Host::Server(0), &format!("{create}\n{settings}\ngluster volume start v"))?;
        self.wait_for_bricks()
    }

    /// Stops the volume, runs `settings`, and starts it again.
    pub fn restart_with(&self, settings: &str) -> anyhow::Result<()> {
        let script = format!("gluster --mode=script volume stop v\n{settings}\ngluster volume start v");
        self.run(Host::Server(0), &script)?;
        self.wait_for_bricks()
    }

    fn wait_for_bricks(&self) -> anyhow::Result<()> {
        let count = format!("up: {}", self.implementations.len());
        self.expect(Host::Server(0), "echo up: $(gluster volume status v | grep -c '^Brick.* Y ')", &count)
    }

    pub fn wait_until_healed(&self) -> anyhow::Result<()> {
        let script = "echo healed: $(gluster volume heal v info | grep -c 'Number of entries: 0')";
        self.expect(Host::Server(0), script, "healed: 2")
    }

    /// The script that mounts the volume on /mnt/lockstep or /mnt/glusterfs, unless it is mounted.
    pub fn mount_script(client: Implementation, options: &str) -> String {
        let (program, directory) = match client {
            Implementation::Lockstep => {
                (format!("{} mount.glusterfs", fixtures::program().display()), "/mnt/lockstep")
            }
            Implementation::GlusterFs => ("mount -t glusterfs".to_owned(), "/mnt/glusterfs"),
        };
        format!(
            "mkdir -p {directory} 2>&1; grep -q ' {directory} ' /proc/mounts || {program} gluster-00-servers:/v {directory} {options}"
        )
    }

    pub fn mount(&self, client: Implementation) -> anyhow::Result<()> {
        let script = Self::mount_script(client, "");
        self.expect(Host::Client, &format!("{script} && echo is-mounted"), "is-mounted")
    }

    /// Each client writes a large file. It must reach every brick, and the other client must read it back.
    pub fn exchange_files(&self) -> anyhow::Result<()> {
        [Implementation::Lockstep, Implementation::GlusterFs]
            .into_iter()
            .try_for_each(|client| self.mount(client))?;
        let sample = self.scratch("sample");
        let sample = sample.display();
        for (writer, reader) in [("lockstep", "glusterfs"), ("glusterfs", "lockstep")] {
            let name = format!("{writer}-{}", fastrand::u32(..));
            // A client may still be reconnecting after a restart of the bricks.
            self.expect(
                Host::Client,
                &format!("touch /mnt/{writer}/. /mnt/{reader}/. && echo works"),
                "works",
            )?;
            self.run(
                Host::Client,
                &format!(
                    "head -c 3000001 /dev/urandom >{sample}; dd if={sample} of=/mnt/{writer}/{name} bs=1M conv=fsync
                    cmp {sample} /mnt/{reader}/{name}"
                ),
            )?;
            for server in 0..self.implementations.len() {
                let script = format!("cmp {sample} /srv/brick/{name} && echo equal || gluster volume heal v");
                self.expect(Host::Server(server), &script, "equal")?;
            }
        }
        Ok(())
    }

    /// The script with which OpenSSL's client on the first server describes a handshake with that server's brick.
    pub fn describe_brick_handshake(&self) -> String {
        let port = "$(gluster volume status v | awk '/^Brick gluster-00/ {print $3}')";
        let files = format!("{}/glusterfs", self.directory);
        format!("openssl s_client -connect localhost:{port} -cert {files}.pem -key {files}.key </dev/null")
    }
}
