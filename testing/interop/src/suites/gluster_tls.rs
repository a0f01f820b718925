//! Tests TLS against GlusterFS's clients and servers, with certificates that OpenSSL makes for each scenario.

mod capture;
mod refusals;
pub(super) mod site;

use anyhow::{Context, ensure};
use certificates::Identity;
use fixtures::container_pool::Implementation;

use super::gluster_servers::cases::Volumes;
use super::gluster_servers::{GlusterContext, run_all};
use crate::scenario::{Need, Scenario, Selection};
use Implementation::{GlusterFs, Lockstep};
use site::{BRICKS, Host, Site, Trust};

pub(super) const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path("/dev/fuse"),
    Need::Program("glusterd"),
    Need::Program("unshare"),
    Need::Program("ip"),
    Need::Program("mkfs.ext4"),
    Need::Program("openssl"),
];

const fn scenario(
    name: &'static str,
    quick: bool,
    run: fn(&mut GlusterContext) -> anyhow::Result<()>,
) -> Scenario<GlusterContext> {
    Scenario { name, quick, needs: NEEDS, run }
}

const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("both-clients-on-our-servers", true, |_| both_clients(Lockstep, Trust::SelfSigned, true)),
    scenario("both-clients-on-the-originals", true, |_| both_clients(GlusterFs, Trust::SelfSigned, true)),
    scenario("only-io-on-our-servers", false, |_| both_clients(Lockstep, Trust::Authority, false)),
    scenario("only-io-on-the-originals", false, |_| both_clients(GlusterFs, Trust::Authority, false)),
    scenario("a-long-chain-on-our-servers", false, |_| both_clients(Lockstep, Trust::LongChain, true)),
    scenario("a-long-chain-on-the-originals", false, |_| both_clients(GlusterFs, Trust::LongChain, true)),
    scenario("tls-1.2-on-our-servers", false, |_| with_tls_1_2(Lockstep)),
    scenario("tls-1.2-on-the-originals", false, |_| with_tls_1_2(GlusterFs)),
    scenario("healed-and-rebalanced", false, |_| heals_and_rebalances()),
    scenario("taken-over-and-handed-back", false, |_| there_and_back()),
    scenario("turned-on-and-off", false, |_| turned_on_and_off()),
    scenario("nothing-in-the-clear", true, |_| capture::finds_secrets_only_without_tls()),
    scenario("bad-client-on-our-servers", true, |_| refusals::bad_client(Lockstep)),
    scenario("bad-client-on-the-originals", false, |_| refusals::bad_client(GlusterFs)),
    scenario("bad-server-of-ours", false, |_| refusals::bad_server(Lockstep)),
    scenario("bad-server-of-the-originals", false, |_| refusals::bad_server(GlusterFs)),
    scenario("bad-peer", false, |_| refusals::bad_peer()),
    scenario("one-side-of-ours", false, |_| refusals::one_side_only(Lockstep)),
    scenario("one-side-of-the-originals", false, |_| refusals::one_side_only(GlusterFs)),
    scenario("names-on-our-servers", false, |_| refusals::allowed_names(Lockstep)),
    scenario("names-on-the-originals", false, |_| refusals::allowed_names(GlusterFs)),
    scenario("revoked-on-our-servers", false, |_| refusals::revoked(Lockstep)),
    scenario("revoked-on-the-originals", false, |_| refusals::revoked(GlusterFs)),
];

/// Runs the selected scenarios and returns whether none failed.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    run_all(SCENARIOS.iter().collect(), selection, Volumes::of_servers)
}

fn both_clients(servers: Implementation, trust: Trust, has_secure_access: bool) -> anyhow::Result<()> {
    let site = Site::start(&[servers; 2], trust)?;
    if has_secure_access {
        site.secure_management()?;
    }
    site.serve_replicas()?;
    site.exchange_files()
}

/// GlusterFS on a distribution with OpenSSL 1.0 has no TLS 1.3. Here OpenSSL's configuration sets that limit.
fn with_tls_1_2(servers: Implementation) -> anyhow::Result<()> {
    let site = Site::start(&[servers; 2], Trust::Authority)?;
    site.on_all_hosts(
        r"printf 'openssl_conf=a\n[a]\nssl_conf=b\n[b]\nsystem_default=c\n[c]\nMaxProtocol=TLSv1.2\n' >/etc/ssl/openssl.cnf",
    )?;
    site.secure_management()?;
    site.serve_replicas()?;
    site.restart_with(
        "gluster volume set v ssl.cipher-list 'HIGH:!AES128'; gluster volume set v ssl.ec-curve secp384r1",
    )?;
    site.exchange_files()?;
    site.expect(Host::Server(0), &site.describe_brick_handshake(), "Cipher is ECDHE-RSA-AES256-GCM-SHA384")?;
    site.expect(Host::Server(0), &site.describe_brick_handshake(), "Server Temp Key: ECDH, secp384r1")
}

/// The self-heal daemon, `glfsheal` and the rebalance process all connect with TLS.
fn heals_and_rebalances() -> anyhow::Result<()> {
    let site = Site::start(&[Lockstep; 2], Trust::Authority)?;
    site.secure_management()?;
    site.serve_replicas()?;
    site.mount(Lockstep)?;
    site.run(Host::Server(1), "kill -KILL $(cat /run/gluster/vols/v/*.pid)")?;
    site.run(Host::Client, "for n in $(seq 40); do echo $n >/mnt/lockstep/f$n; done; umount /mnt/lockstep")?;
    site.expect(Host::Server(0), "gluster volume heal v info", "/f40")?;
    site.run(Host::Server(1), "gluster volume start v force")?;
    site.expect(Host::Server(1), "gluster volume heal v; cat /srv/brick/f* | wc -l", "40")?;
    site.wait_until_healed()?;
    let more = BRICKS.join(" ").replace("brick", "more");
    site.run(
        Host::Server(0),
        &format!("gluster volume add-brick v {more}; gluster volume rebalance v start"),
    )?;
    site.expect(Host::Server(0), "gluster volume rebalance v status | grep -c completed", "2")?;
    site.run(Host::Server(1), "test -n \"$(cat /srv/more/f*)\"")?;
    site.mount(GlusterFs)?;
    site.expect(Host::Client, "cat /mnt/glusterfs/f* | sort -u | wc -l", "40")
}

/// Both clients stay mounted while a pool with TLS changes hands, and work at every stage.
fn there_and_back() -> anyhow::Result<()> {
    const P_521: &str = "-algorithm EC -pkeyopt ec_paramgen_curve:P-521";
    let site = Site::start(&[GlusterFs; 2], Trust::SelfSigned)?;
    site.secure_management()?;
    site.serve_replicas()?;
    let install = |host: Host, identity: &Identity| {
        site.run(host, &format!("cp {} /etc/v.key", identity.key().display()))
    };
    site.hosts().into_iter().try_for_each(|host| install(host, site.identity(host)).map(drop))?;
    site.restart_with("gluster volume set v auth.ssl-allow 'gluster-*,web0'; gluster volume set v ssl.private-key /etc/v.key")?;
    site.exchange_files()?;
    site.restart_glusterd(&[Lockstep; 2])?;
    site.run(Host::Server(0), "gluster adopt")?;
    let unsupported = Identity::new(&site.scratch("keys"), "gluster-00", P_521)?;
    install(Host::Server(0), &unsupported)?;
    site.expect(Host::Server(0), &format!("gluster adopt {}", BRICKS[0]), "/etc/v.key: it must be RSA of")?;
    install(Host::Server(0), site.identity(Host::Server(0)))?;
    for (verb, program) in [("adopt", "lockstep"), ("hand-back", "glusterfsd")] {
        for (number, brick) in BRICKS.iter().enumerate() {
            site.expect(
                Host::Server(number),
                &format!("gluster {verb} {brick} && echo switched"),
                "switched",
            )?;
            site.expect(
                Host::Server(number),
                "readlink /proc/$(cat /run/gluster/vols/v/*.pid)/exe",
                program,
            )?;
            site.exchange_files().with_context(|| format!("after {verb} {brick}"))?;
        }
    }
    site.run(Host::Server(0), "gluster hand-back")?;
    site.restart_glusterd(&[GlusterFs; 2])?;
    site.wait_until_connected()?;
    site.exchange_files()?;
    // After a restart, GlusterFS 11's glusterd hands out the ports of stopped bricks. With TLS, its client
    // then never reconnects, also in a pool that Lockstep has not touched.
    site.run(Host::Client, "umount /mnt/glusterfs")?;
    site.restart_with("gluster volume set v ssl.certificate-depth 2")?;
    site.exchange_files()
}

/// Follows GlusterFS's guide under mounted clients, and `lockstep status` names what is left to do.
fn turned_on_and_off() -> anyhow::Result<()> {
    let site = Site::start(&[Lockstep; 2], Trust::SelfSigned)?;
    site.serve_replicas()?;
    site.restart_with("gluster volume reset v server.ssl; gluster volume reset v client.ssl")?;
    site.exchange_files()?;
    site.run(Host::Server(0), "gluster volume set v server.ssl on; gluster volume set v client.ssl on")?;
    site.expect_status(Host::Server(0), "in clear text, from before server.ssl was turned on")?;
    site.expect_status(Host::Client, "this mount connected before client.ssl was turned on")?;
    site.run(
        Host::Client,
        "echo still >/mnt/glusterfs/old; grep still /mnt/lockstep/old; umount /mnt/glusterfs",
    )?;
    site.run(Host::Server(0), "touch /var/lib/glusterd/secure-access")?;
    site.expect_status(Host::Server(0), "secure-access was created after glusterd started")?;
    site.secure_management()?;
    site.restart_with("true")?;
    site.exchange_files()?;
    for host in site.hosts() {
        let status = site.status(host)?;
        ensure!(!status.contains("tls-"), "{host:?}: {status}");
    }
    site.run(Host::Client, "umount /mnt/glusterfs")?;
    site.on_all_hosts("rm /var/lib/glusterd/secure-access")?;
    site.restart_glusterd(&[Lockstep; 2])?;
    site.wait_until_connected()?;
    site.restart_with("gluster volume set v server.ssl off; gluster volume set v client.ssl off")?;
    site.on_all_hosts(&format!("rm {}/glusterfs.*", site.directory()))?;
    site.exchange_files()
}
