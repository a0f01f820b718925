//! How a session reaches its secondary: sshd's limits, accounts, TLS, WORM, gateways, and what its key may do.

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::container_pool::Pool;

const NEAR: usize = 0;
const FAR: usize = 1;

const SESSION: &str = "gluster --mode=script volume geo-replication v gluster-01-servers::s";

/// Gives a server a certificate that no other server trusts.
const OWN_AUTHORITY: &str = "mount -t tmpfs ssl /etc/ssl; cd /etc/ssl
openssl req -config /dev/null -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$(hostname) \
    -keyout glusterfs.key -out glusterfs.pem
cp glusterfs.pem glusterfs.ca";

/// Asks the relay at the socket `$1` for its volfile, and prints the reply.
const ASK_RELAY: &str = r#"python3 -c '
import socket, sys
relay = socket.socket(socket.AF_UNIX)
relay.connect(sys.argv[1])
try:
    relay.sendall(b"\0\0\0\x09\"volfile\"")
    print(relay.recv(1 << 16)[4:].decode())
except ConnectionError:
    print()
'"#;

fn host(server: usize) -> String {
    format!("gluster-{server:02}-servers")
}

fn create_volume(pool: &Pool, server: usize, name: &str, layout: &str) -> anyhow::Result<()> {
    let script =
        format!("gluster --mode=script volume create {name} {layout} force && gluster volume start {name}");
    pool.run(server, &script).map(drop)
}

/// A primary of one server with the volume `v`, and a secondary of one server with `bricks` bricks in `s`.
fn two_servers(secondary: Implementation, bricks: usize) -> anyhow::Result<Pool> {
    let pool = Pool::start(&[Lockstep, secondary])?;
    pool.start_sshd(2)?;
    // Bricks that share a disk round its size down, and a secondary must not be smaller than its primary.
    pool.run(
        NEAR,
        "umount /srv; truncate -s 200M /run/disk; mkfs.ext4 -q /run/disk; mount -o loop /run/disk /srv",
    )?;
    create_volume(&pool, NEAR, "v", &format!("{}:/srv/v", host(NEAR)))?;
    let layout: String = (0..bricks).map(|number| format!("{}:/srv/s{number} ", host(FAR))).collect();
    create_volume(&pool, FAR, "s", &layout)?;
    pool.run(NEAR, "gluster system:: execute gsec_create")?;
    Ok(pool)
}

/// Writes a file to `v` on the server `from`, and waits for it on a brick of the server `to`.
fn check_arrival(pool: &Pool, from: usize, to: usize, name: &str) -> anyhow::Result<()> {
    let lockstep = fixtures::program();
    let lockstep = lockstep.display();
    let write = format!(
        "mkdir -p /run/v; {lockstep} mount.glusterfs {}:/v /run/v; echo {name} >/run/v/{name}; umount /run/v",
        host(from)
    );
    pool.run(from, &write)?;
    let wait =
        format!("for _ in $(seq 160); do grep -qs {name} /srv/s*/{name} && exit; sleep 0.5; done; exit 1");
    pool.run(to, &wait).map(drop).with_context(|| {
        let log = pool.run(from, "grep faulty /var/log/glusterfs/glusterd.log | tail -n 3");
        format!("{name} has not arrived: {}", log.unwrap_or_default())
    })
}

/// Switches TLS for a server's `glusterd`, and for its volumes.
fn switch_tls(pool: &Pool, server: usize, is_on: bool) -> anyhow::Result<()> {
    let each = |words: &str| {
        pool.run(
            server,
            &format!(
                "for v in $(gluster volume list); do gluster --mode=script volume {words} || exit; done"
            ),
        )
    };
    let (value, program) = if is_on { ("on", "touch") } else { ("off", "rm") };
    each("stop $v force")?;
    each(&format!("set $v server.ssl {value} client.ssl {value}"))?;
    pool.stop_glusterd(server)?;
    pool.run(server, &format!("{program} /var/lib/glusterd/secure-access"))?;
    pool.start_glusterd(server, Lockstep)?;
    each("start $v").map(drop)
}

/// The replies of all relays of the secondary to a login with `options`, one on each line.
fn ask_relays(pool: &Pool, options: &str) -> anyhow::Result<String> {
    let mut replies = String::new();
    for socket in pool.run(FAR, "ls /var/run/gluster/relays/*")?.lines() {
        let ssh = format!("ssh -S /run/master {options} {}", host(FAR));
        let script = format!(
            "rm -f /run/relay; {ssh} -M -N -oControlPersist=10 -L /run/relay:{socket} >/dev/null 2>&1
             {ASK_RELAY} /run/relay; {ssh} -O exit 2>/dev/null"
        );
        replies += pool.run(NEAR, &script)?.trim();
        replies.push('\n');
    }
    Ok(replies)
}

/// Checks that the session's key reaches `s`, but neither the secondary's volume `other` nor its `glusterd`.
fn check_confinement(pool: &Pool) -> anyhow::Result<()> {
    let key = "-i /var/lib/glusterd/geo-replication/secret.pem";
    let with_roots_key = ask_relays(pool, "")?;
    ensure!(with_roots_key.contains("other-client-0"), "root's own key gets: {with_roots_key}");
    let replies = ask_relays(pool, key)?;
    ensure!(replies.contains("s-client-0") && !replies.contains("other"), "the key gets: {replies}");
    let forward = format!("ssh {key} -W localhost:24007 {} </dev/null 2>&1 | grep prohibited", host(FAR));
    pool.run(NEAR, &forward).map(drop).context("the key may forward ports")
}

pub fn tls_on_either_site() -> anyhow::Result<()> {
    let pool = two_servers(Lockstep, 2)?;
    create_volume(&pool, FAR, "other", &format!("{}:/srv/other", host(FAR)))?;
    pool.run(FAR, OWN_AUTHORITY)?;
    switch_tls(&pool, FAR, true)?;
    pool.run(NEAR, &format!("{SESSION} create push-pem && {SESSION} start"))?;
    check_arrival(&pool, NEAR, FAR, "secondary")?;
    check_confinement(&pool)?;
    pool.run(NEAR, OWN_AUTHORITY)?;
    switch_tls(&pool, NEAR, true)?;
    check_arrival(&pool, NEAR, FAR, "both")?;
    switch_tls(&pool, FAR, false)?;
    check_arrival(&pool, NEAR, FAR, "primary")
}

/// The account works at once without TLS. With TLS it needs the step that the error prints.
pub fn admitted_account() -> anyhow::Result<()> {
    let pool = two_servers(Lockstep, 1)?;
    create_volume(&pool, FAR, "other", &format!("{}:/srv/other", host(FAR)))?;
    pool.run(
        FAR,
        "echo 'geo:*:4000:4000::/run/geo:/bin/sh' >>/etc/passwd
         mkdir /run/geo; cp -r /run/home/.ssh /run/geo; chown -R 4000 /run/geo",
    )?;
    let session = SESSION.replace(" gluster-", " geo@gluster-");
    pool.run(NEAR, &format!("{session} create push-pem && {session} start"))?;
    check_arrival(&pool, NEAR, FAR, "clear")?;
    pool.run(NEAR, &format!("{session} stop"))?;
    pool.run(FAR, OWN_AUTHORITY)?;
    switch_tls(&pool, FAR, true)?;
    let refusal = pool.run(NEAR, &format!("! {session} create push-pem force 2>&1"))?;
    let step = refusal.lines().find_map(|line| line.split_once(&format!("run as root on {}: ", host(FAR))));
    pool.run(FAR, step.with_context(|| format!("no step is named: {refusal}"))?.1)?;
    pool.run(NEAR, &format!("{session} create push-pem force && {session} start"))?;
    check_arrival(&pool, NEAR, FAR, "admitted")?;
    // Root's own key is not confined, so only the relay stands between the account and the other volume.
    let replies = ask_relays(&pool, "-l geo")?;
    ensure!(
        replies.contains("s-client-0") && !replies.contains("other-client-0"),
        "the account gets: {replies}"
    );
    ensure!(replies.contains("has not admitted"), "the account gets: {replies}");
    Ok(())
}

/// sshd has its default limits, which are below the number of bricks.
pub fn many_write_once_bricks(secondary: Implementation) -> anyhow::Result<()> {
    let pool = two_servers(secondary, 14)?;
    pool.run(FAR, "gluster volume set s features.worm-file-level on")?;
    let printed = pool.run(NEAR, &format!("{SESSION} create push-pem 2>&1 && {SESSION} start"))?;
    ensure!(printed.contains("features.worm-file-level"), "the option is not named: {printed}");
    check_arrival(&pool, NEAR, FAR, "first")?;
    pool.wait_for(FAR, "[ $(pgrep -cf '^sshd(-session)?: root$') = 1 ]").context("there is not one login")?;
    pool.run(NEAR, &format!("{SESSION} stop"))?;
    pool.wait_for(FAR, "! pgrep -f '^sshd(-session)?: root'").context("the login has stayed")
}

/// The session first runs after its gateway is lost, and on a restarted server that has not created it.
pub fn lost_gateway() -> anyhow::Result<()> {
    const OTHER_FAR: usize = 2;
    const OTHER_NEAR: usize = 3;
    let pool = Pool::start(&[Lockstep; 4])?;
    pool.start_sshd(4)?;
    let is_joined = "[ $(gluster pool list | grep -c ' *Connected') = 2 ]";
    for (first, second) in [(NEAR, OTHER_NEAR), (OTHER_FAR, FAR)] {
        pool.run(first, &format!("gluster peer probe {}", host(second)))?;
        pool.wait_for(first, is_joined)?;
        pool.wait_for(second, is_joined)?;
    }
    create_volume(&pool, NEAR, "v", &format!("{}:/srv/v", host(NEAR)))?;
    create_volume(&pool, FAR, "s", &format!("replica 2 {}:/srv/s {}:/srv/s", host(OTHER_FAR), host(FAR)))?;
    pool.run(NEAR, &format!("gluster system:: execute gsec_create && {SESSION} create push-pem"))?;
    pool.run(FAR, "ip link set eth2 down")?;
    pool.stop_glusterd(OTHER_NEAR)?;
    pool.start_glusterd(OTHER_NEAR, Lockstep)?;
    pool.wait_for(OTHER_NEAR, is_joined)?;
    pool.run(OTHER_NEAR, &format!("{SESSION} start"))?;
    check_arrival(&pool, OTHER_NEAR, OTHER_FAR, "first")?;
    let deleted = pool.run(OTHER_NEAR, &format!("{SESSION} stop && {SESSION} delete 2>&1"))?;
    ensure!(!deleted.contains("has not been told"), "{deleted}");
    let keys = "geo-replication/v_s_common_secret.pem.pub";
    let commands =
        format!("gluster system:: execute gsec_create; gluster system:: execute add_secret_pub root {keys}");
    let printed = pool.run(OTHER_FAR, &commands)?;
    ensure!(printed.matches(&host(FAR)).count() == 2, "the lost server is not named: {printed}");
    Ok(())
}

/// GlusterFS has no relay, so the key must be able to forward ports again.
pub fn secondary_handed_back() -> anyhow::Result<()> {
    let pool = two_servers(Lockstep, 1)?;
    pool.run(NEAR, &format!("{SESSION} create push-pem && {SESSION} start"))?;
    pool.run(FAR, "grep permitopen /run/home/.ssh/authorized_keys")?;
    check_arrival(&pool, NEAR, FAR, "first")?;
    pool.run(FAR, "gluster hand-back")?;
    pool.stop_glusterd(FAR)?;
    pool.start_glusterd(FAR, GlusterFs)?;
    check_arrival(&pool, NEAR, FAR, "second")
}
