# Starts every daemon on one server, with planted secrets. lab_security.rs runs this under strace.
set -e
trap 'echo $? > /root/status' EXIT
# The root file system is a copy of the host's.
rm -rf /var/log/lockstep /var/log/glusterfs /var/lib/pacemaker /etc/drbd.d/*.res /etc/corosync
mkdir -p /etc/drbd.d /var/log/lockstep /usr/lib/ocf/resource.d/test /gfs2 /volume /bricks /witness/etc
export LOCKSTEP_LOG=debug

cat > /etc/drbd.d/r0.res <<'END'
resource r0 {
  net { cram-hmac-alg sha1; shared-secret "planted-secret-drbd"; }
  handlers { fence-peer "cat /proc/self/status > /root/handler.status; exit 7"; }
  device /dev/drbd0; disk /dev/xvdb; meta-disk internal;
  on node { address 10.1.0.2:7788; }
  on absent { address 10.1.0.99:7788; }
}
END
chmod 600 /etc/drbd.d/r0.res
drbdadm create-md r0
drbdadm --dry-run up r0
drbdadm --verbose up r0
drbdadm primary --force r0
drbdadm disk-options --fencing=resource-only r0
drbdadm secondary r0
drbdadm primary r0
echo planted-secret-from-stdin | drbdadm --verbose net-options --shared-secret-file=- r0
mkfs.gfs2 -O -q -K -p lock_nolock -J 8 /dev/drbd0 16384
mount -t gfs2 -o quota=on /dev/drbd0 /gfs2

cat > /usr/lib/ocf/resource.d/test/App <<'END'
#!/bin/sh
case $1 in
  start) cat /proc/self/status > /root/agent.status ;;
  stop) rm -f /root/agent.status ;;
  monitor) test -e /root/agent.status || exit 7 ;;
esac
END
# Prints its password, then fails to reach the cloud.
cat > /usr/sbin/fence_test <<'END'
#!/bin/sh
options=$(cat)
echo "$options"
echo "$options" | fence_openstack
END
chmod +x /usr/lib/ocf/resource.d/test/App /usr/sbin/fence_test
lockstep cluster keygen
cat > /etc/corosync/corosync.conf <<'END'
totem {
  version: 2
  cluster_name: lab
  secauth: on
  token: 1000
}
nodelist {
  node {
    ring0_addr: 10.1.0.2
    name: node
    nodeid: 1
  }
}
END
cp -a /etc/corosync /witness/etc
printf 'quorum {\ndevice {\nvotes: 1\nnet {\nhost: 10.1.0.9\n}\n}\n}\n' >> /witness/etc/corosync/corosync.conf
unshare --net lockstep witness --root /witness &
lockstep cluster daemon > /var/log/lockstep/cluster.out 2>&1 &

mount -t tmpfs bricks /bricks
(umask 0; glusterd)
gluster --mode=script volume create v replica 2 10.1.0.2:/bricks/a 10.1.0.2:/bricks/b force
gluster volume start v
mount -t glusterfs -o capability 10.1.0.2:/v /volume
gluster volume heal v info
lockstep mount-health --listen 127.0.0.1:900 /volume &
# It waits for its state, and so lives long enough to be looked at.
mkfifo /root/state
lockstep gluster-rebalance --volfile /dev/null --state-file /root/state --commit-hash 8 --parallelism 1 0 &

until crm configure property maintenance-mode=false; do sleep 0.1; done
crm -w configure <<'END'
primitive fence stonith:fence_test params auth_url=http://127.0.0.1:1/v3 login=me passwd=planted-secret-fence
primitive app ocf:test:App params dsn=planted-secret-agent
primitive dlm ocf:pacemaker:controld
END
crm node fence node
