//! Wrong, expired and missing certificates, and what the user is told about each.

use anyhow::ensure;
use certificates::{CURRENT, EXPIRED, FUTURE, Identity};
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::subprocess::Finished;

use super::site::{Host, Site, Trust};

const SERVER: Host = Host::Server(0);

const GLUSTERD_LOG: &str = "cat /var/log/glusterfs/glusterd.log";
const BRICK_LOG: &str = "cat /var/log/glusterfs/bricks/*.log";

/// Lockstep's mount must fail with a message that contains `text`. The message is printed.
fn mount_fails(site: &Site, text: &str) -> anyhow::Result<()> {
    let Finished { status, stderr, .. } = site.finish(Host::Client, &Site::mount_script(Lockstep, ""))?;
    ensure!(status != Some(0) && stderr.contains(text), "status {status:?}, and no `{text}` in: {stderr}");
    println!("    {}", stderr.trim_end());
    Ok(())
}

/// GlusterFS's client must get no access, whether or not its mount helper notices.
fn the_originals_mount_fails(site: &Site) -> anyhow::Result<()> {
    let mount = Site::mount_script(GlusterFs, "");
    let script = format!("{mount} && touch /mnt/glusterfs/intruder; umount -l /mnt/glusterfs");
    site.finish(Host::Client, &script)?;
    site.run(SERVER, "test ! -e /srv/brick/intruder").map(drop)
}

fn mount_works(site: &Site) -> anyhow::Result<()> {
    site.run(
        Host::Client,
        &format!("{}\ntouch /mnt/lockstep/f; umount /mnt/lockstep", Site::mount_script(Lockstep, "")),
    )
    .map(drop)
}

/// Three bad identities for `host`, each with what its peer says about it.
fn bad_identities(site: &Site, host: Host) -> anyhow::Result<[(Identity, &'static str); 3]> {
    Ok([
        (site.new_key(host)?.issued_by(&site.issuer, EXPIRED, "")?, "expired on 2020-02-01"),
        (site.new_key(host)?.issued_by(&site.issuer, FUTURE, "")?, "is not valid before 2090-01-01"),
        (site.new_key(host)?.self_signed()?, "is not trusted: it is self-signed"),
    ])
}

/// A client with a bad certificate is refused by the brick, and with management encryption already by `glusterd`.
pub fn bad_client(servers: Implementation) -> anyhow::Result<()> {
    let site = Site::start(&[servers], Trust::Authority)?;
    site.serve_replicas()?;
    let identities = bad_identities(&site, Host::Client)?;
    let files = format!("{}/glusterfs", site.directory());
    for log in [BRICK_LOG, GLUSTERD_LOG] {
        if log == GLUSTERD_LOG {
            site.secure_management()?;
        }
        for (identity, why) in &identities {
            site.install(Host::Client, identity)?;
            let told = if why.contains("trusted") { "it does not trust the certificate" } else { why };
            mount_fails(
                &site,
                &format!(
                    "TLS certificate 'web0' in {files}.pem{} {told}",
                    if told == *why { "" } else { ":" }
                ),
            )?;
            if servers == Lockstep {
                site.expect(
                    SERVER,
                    log,
                    &format!("192.168.50.100: the peer's TLS certificate 'web0' {why}"),
                )?;
            }
        }
    }
    the_originals_mount_fails(&site)?;
    for (suffix, role) in [("pem", "certificate"), ("key", "private key"), ("ca", "list of authorities")] {
        site.install(Host::Client, site.identity(Host::Client))?;
        site.run(Host::Client, &format!("rm {files}.{suffix}"))?;
        mount_fails(&site, &format!("cannot use the TLS {role} {files}.{suffix}: the file is missing"))?;
    }
    site.install(Host::Client, site.identity(Host::Client))?;
    site.run(Host::Client, &format!("cp {} {files}.key", site.identity(SERVER).key().display()))?;
    mount_fails(&site, "it does not belong to the certificate")
}

/// A client refuses a brick with a bad certificate. Each replacement takes effect without a restart.
pub fn bad_server(servers: Implementation) -> anyhow::Result<()> {
    let site = Site::start(&[servers], Trust::Authority)?;
    site.serve_replicas()?;
    for (identity, why) in bad_identities(&site, SERVER)? {
        site.install(SERVER, &identity)?;
        mount_fails(&site, &format!("the peer's TLS certificate 'gluster-00' {why}"))?;
        if servers == Lockstep && !why.contains("trusted") {
            site.expect_status(SERVER, &format!("'gluster-00' in {}/glusterfs.pem {why}", site.directory()))?;
        }
    }
    if servers == Lockstep {
        site.run(SERVER, &format!("rm {}/glusterfs.key", site.directory()))?;
        mount_fails(&site, "the peer cannot use its own TLS certificate")?;
        site.expect(SERVER, BRICK_LOG, "glusterfs.key: the file is missing")?;
        site.expect_status(SERVER, "glusterfs.key: the file is missing")?;
        site.install(SERVER, &site.new_key(SERVER)?.issued_by(&site.issuer, "-days 3", "")?)?;
        site.expect_status(SERVER, "tls-expiring")?;
    }
    site.install(SERVER, &site.new_key(SERVER)?.issued_by(&site.issuer, CURRENT, "")?)?;
    site.mount(Lockstep)?;
    site.install(SERVER, &site.new_key(SERVER)?.issued_by(&site.issuer, EXPIRED, "")?)?;
    site.restart_with("true")?;
    site.expect_status(Host::Client, "the peer's TLS certificate 'gluster-00' expired on")
}

/// A server with a bad certificate cannot join a pool, and a member whose certificate expires is reported.
pub fn bad_peer() -> anyhow::Result<()> {
    const OTHER: Host = Host::Server(1);
    const PROBE: &str = "gluster peer probe gluster-01-servers";
    let site = Site::start(&[Lockstep; 2], Trust::Authority)?;
    site.secure_management()?;
    let identities = bad_identities(&site, OTHER)?;
    for (identity, why) in &identities {
        site.install(OTHER, identity)?;
        site.expect(
            SERVER,
            PROBE,
            &format!("failed: gluster-01-servers: the peer's TLS certificate 'gluster-01' {why}"),
        )?;
    }
    site.install(OTHER, site.identity(OTHER))?;
    site.run(OTHER, "rm /var/lib/glusterd/secure-access")?;
    site.expect(OTHER, "glusterd --secure-mgmt", "--secure-mgmt=on: create /var/lib/glusterd/secure-access")?;
    site.restart_glusterd(&[Lockstep; 2])?;
    site.expect(SERVER, PROBE, "the peer does not use TLS")?;
    site.expect(OTHER, "gluster peer probe gluster-00-servers", "the peer uses TLS")?;
    site.secure_management()?;
    site.wait_until_connected()?;
    site.install(OTHER, &identities[0].0)?;
    site.expect_status(SERVER, "does not answer: the peer's TLS certificate 'gluster-01' expired on")?;
    site.expect_status(OTHER, "tls-unusable")
}

/// With TLS on one side only, there is no connection, and the message says what to change.
pub fn one_side_only(servers: Implementation) -> anyhow::Result<()> {
    const SWITCH: &str = "/var/lib/glusterd/secure-access";
    let site = Site::start(&[servers], Trust::SelfSigned)?;
    site.serve_replicas_with("gluster volume set v server.ssl on")?;
    mount_fails(&site, "set client.ssl on")?;
    the_originals_mount_fails(&site)?;
    site.restart_with("gluster volume set v server.ssl off; gluster volume set v client.ssl on")?;
    mount_fails(&site, "not use TLS")?;
    site.restart_with("gluster volume set v server.ssl on")?;
    site.run(Host::Client, &format!("touch {SWITCH}"))?;
    mount_fails(&site, "not use TLS")?;
    site.secure_management()?;
    site.run(Host::Client, &format!("rm {SWITCH}"))?;
    mount_fails(&site, &format!("create {SWITCH} on this host"))?;
    let mount = Site::mount_script(Lockstep, "-o secure-mgmt");
    site.expect(Host::Client, &format!("{mount} && touch /mnt/lockstep/f && echo written"), "written")
}

/// `auth.ssl-allow` admits by name whatever `auth.allow` says, and a change disconnects mounted clients.
pub fn allowed_names(servers: Implementation) -> anyhow::Result<()> {
    let site = Site::start(&[servers], Trust::SelfSigned)?;
    site.serve_replicas()?;
    let set = |option: &str| site.run(SERVER, &format!("gluster volume set v {option}"));
    set("auth.allow 10.9.9.9")?;
    set("auth.ssl-allow 'gluster-00,web*'")?;
    site.exchange_files()?;
    set("auth.ssl-allow gluster-00")?;
    for mount in ["lockstep", "glusterfs"] {
        site.expect(Host::Client, &format!("touch /mnt/{mount}/f || echo refused"), "refused")?;
    }
    site.run(Host::Client, "umount -l /mnt/lockstep")?;
    let reason =
        if servers == Lockstep { ": the certificate's name 'web0' is not in auth.ssl-allow" } else { "" };
    mount_fails(&site, &format!("Authentication failed{reason}"))?;
    site.restart_with(
        "gluster volume set v auth.ssl-allow web0; gluster volume set v auth.reject 192.168.50.100",
    )?;
    mount_fails(&site, "Authentication failed")?;
    site.restart_with("gluster volume reset v auth.reject")?;
    mount_works(&site)
}

/// A brick with `ssl.crl-path` refuses a revoked certificate. The client has no such directory.
pub fn revoked(servers: Implementation) -> anyhow::Result<()> {
    let site = Site::start(&[servers], Trust::Authority)?;
    let lists = site.scratch("crl");
    let publish = |revoked: &[&Identity]| {
        site.issuer.publish_revocations(revoked, &lists, "")?;
        site.run(SERVER, &format!("cp -aT {} /etc/ssl/crl", lists.display()))
    };
    publish(&[])?;
    site.serve_replicas()?;
    site.restart_with("gluster volume set v ssl.crl-path /etc/ssl/crl")?;
    mount_works(&site)?;
    publish(&[site.identity(Host::Client)])?;
    mount_fails(&site, "it has been revoked")?;
    the_originals_mount_fails(&site)?;
    if servers == Lockstep {
        site.expect(SERVER, BRICK_LOG, "the peer's TLS certificate 'web0' was revoked on")?;
    }
    site.restart_with("gluster volume set v ssl.crl-path NULL")?;
    mount_works(&site)
}
