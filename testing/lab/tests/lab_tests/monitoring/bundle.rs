//! `lockstep bundle`: secrets are planted, and searched for in the unpacked archive.

use fixtures::TestLab;
use serde_json::Value;

use crate::monitoring::TIMEOUT;

/// A test script that plants secrets, which all start with `planted`, for `lockstep bundle` to redact.
/// Generated secrets are listed in /root/secrets and leaked into a log.
const PLANT: &str = r#"set -e; mkdir -p /etc/cluster /var/log/lockstep /root/out
crm configure primitive ipmi stonith:fence_openstack params login=admin passwd='planted-in-cib' meta target-role=Stopped
printf '# shared-secret\n#   "planted-in-comment";\n' > /etc/drbd.d/r0.res.bak
printf 'totem {\n  key: planted-inline\n}\n' > /etc/corosync/corosync.conf.old
printf '<fencedevice name="apc"\n passwd="planted&amp;xml"/>\n' > /etc/cluster/cluster.conf~
printf '#!/bin/sh\necho planted-in-script\n' > /etc/cluster/apc
printf -- '-----BEGIN PRIVATE KEY-----\nplanted\n-----END PRIVATE KEY-----\n' > /etc/glusterfs/tls
echo 'primitive f stonith:fence_apc params password="planted twice planted"' > /etc/crm.conf
echo '//h/s /s cifs noauto,password=planted-in-fstab,credentials=/root/cifs 0 0' >> /etc/fstab
echo password=planted-in-credentials > /root/cifs
echo planted-behind-link > /root/private
ln -s /root/private /etc/cluster/link; chown -h nobody /etc/cluster/link; mkfifo /etc/cluster/fifo
cp /etc/corosync/authkey /etc/corosync/copy
{ sed -n 's/^\(username\|password\)=//p' /var/lib/glusterd/vols/*/info
  base64 /etc/corosync/authkey | head -n 1
  od -An -tx1 /var/lib/glusterd/lockstep/secret | tr -d ' \n'; echo; } > /root/secrets
test $(grep -c ........ /root/secrets) = 6
{ yes filler | head -c 3M; cat /root/secrets
  echo 'leak: planted&xml planted-in-cib planted-in-fstab planted-in-credentials.'; } > /var/log/lockstep/leak.log
echo 'leak: planted-in-drbd.' | systemd-cat -t mount.gfs2; journalctl --sync"#;

pub fn check(lab: &TestLab) {
    lab.inside("a", PLANT);
    lab.inside(
        "a",
        "umask 0; cd /root/out; lockstep bundle -o ../b.tar.gz && tar xf ../b.tar.gz --strip-components 1",
    );
    assert_eq!(lab.inside("a", "stat -c %a /root/b.tar.gz"), "600\n");
    assert!(lab.expect_status("a", "lockstep bundle -o /root/b.tar.gz", 1).contains("exists"));
    lab.expect_status("a", "grep -raF -e planted -f /root/secrets /root/out", 1);
    the_rest_is_there(lab);
    a_hung_mount_delays_it_and_an_interruption_leaves_nothing(lab);
}

fn the_rest_is_there(lab: &TestLab) {
    for (file, text) in [
        ("files/etc/drbd.d/r0.res", r#"cram-hmac-alg sha1; shared-secret "[REDACTED]";"#),
        ("files/etc/corosync/corosync.conf", "token: 3000"),
        ("files/var/lib/glusterd/vols/www/info", "password=[REDACTED]"),
        ("files/var/log/lockstep/leak.log", "leak: [REDACTED] [REDACTED] [REDACTED] [REDACTED]."),
        ("commands/journal-mounts.txt", "leak: [REDACTED]."),
        ("commands/status.json", "mirror-syncing"),
        ("commands/events.jsonl", "state-changed"),
        ("commands/lint.txt", "r0.res"),
        ("commands/metrics.txt", "lockstep_mirror_connected"),
        ("commands/cib.xml", "[REDACTED]"),
        ("commands/proc-drbd.txt", "cs:SyncSource"),
        ("commands/gluster-heal.txt", "10.1.0.2:/bricks/www"),
    ] {
        lab.inside("a", &format!("cd /root/out; tail {file}; grep -F '{text}' {file}"));
    }
    let manifest: Value = lab.inside("a", "cat /root/out/manifest.json").parse().unwrap();
    let items = manifest["items"].as_array().unwrap();
    let item = |source: &str| items.iter().find(|item| item["source"] == source).expect(source);
    for key in [
        "/etc/corosync/authkey",
        "/etc/corosync/copy",
        "/var/lib/glusterd/lockstep/secret",
        "/var/lib/glusterd/lockstep/pool",
    ] {
        assert!(item(key)["path"].is_null(), "{key}");
    }
    assert!(item("/var/log/lockstep/leak.log")["bytes"].as_u64().unwrap() <= 2 << 20);
    for item in items.iter().filter(|item| item["source"].as_str().unwrap().starts_with("tool ")) {
        assert!(item["note"].is_null(), "{item}");
    }
    let listed = items.iter().filter(|item| item["path"].is_string()).count();
    assert_eq!(lab.inside("a", "find /root/out -type f ! -name manifest.json").lines().count(), listed);
}

/// Tests `lockstep bundle` on a hung GlusterFS mount: it times out on the file, and leaves nothing behind
/// when interrupted. The mount's daemon has accepted the read and waits for a stopped brick, so the reading
/// process cannot even be killed.
fn a_hung_mount_delays_it_and_an_interruption_leaves_nothing(lab: &TestLab) {
    let brick = "$(cat /run/gluster/vols/www/*.pid)";
    lab.inside(
        "a",
        &format!(
            "mkdir -p /root/empty /root/copy/etc; ln -s /mnt/www/new /root/copy/etc/hosts; kill -STOP {brick}"
        ),
    );
    let bundle = "cd /root/empty; lockstep bundle --root /root/copy";
    let interrupt = "until test -n \"$(ls -A)\"; do sleep 0.05; done; kill -INT $!; wait $!";
    assert!(lab.expect_status("a", &format!("{bundle} & {interrupt}"), 130).contains("interrupted"));
    assert_eq!(lab.inside("a", "ls -A /root/empty"), "");
    let timed_out = format!("{bundle} --timeout 1 2>&1 | grep '/etc/hosts: timed out' && tar tf *.tar.gz");
    lab.inside_with_timeout(TIMEOUT / 3, "a", &timed_out);
    lab.inside("a", &format!("kill -CONT {brick}"));
}
