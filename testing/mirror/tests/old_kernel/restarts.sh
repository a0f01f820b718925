# Kills and upgrades each kind of worker under a writer and a blocked lock. It needs the address 10.1.0.2, the host name
# `node` and two disks, $1 and $2.
set -eu
rm -rf /var/lib/pacemaker /etc/drbd.d/*.res /etc/corosync
mkdir -p /etc/drbd.d /data /bricks

# restarts WORKER UPGRADE: the pattern of the worker's command line, and the command that replaces it.
restarts() {
  rm -f /run/stop /run/count
  head -c 1200000 /dev/urandom > /run/large
  exec 7> /data/lock
  flock 7
  flock /data/lock touch /data/granted 7>&- &
  waiter=$!
  (
    i=0
    until [ -e /run/stop ]; do
      i=$((i + 1))
      mkdir /data/$i
      echo $i > /data/$i/new
      mv /data/$i/new /data/$i/file
      echo $i >> /data/log
      dd if=/run/large of=/data/large bs=1M conv=fsync status=none
      dd if=/data/large bs=1M iflag=direct status=none | cmp - /run/large
      echo $i > /run/count.new && mv /run/count.new /run/count
    done
  ) 7>&- &
  writer=$!
  for step in kill upgrade kill kill finish; do
    rm -f /run/count
    until [ -e /run/count ]; do kill -0 $writer; sleep 0.02; done
    old=$(pgrep -f "$1")
    ls -l /proc/$old/fd | grep -q memfd:fuse-requests
    case $step in
      kill) kill -KILL $old ;;
      upgrade) $2 ;;
      finish) break ;;
    esac
    while kill -0 $old 2> /dev/null; do sleep 0.02; done
  done
  touch /run/stop
  wait $writer
  kill -0 $waiter
  test ! -e /data/granted
  exec 7>&-
  wait $waiter
  seq $(cat /run/count) | cmp - /data/log
  for i in $(cat /data/log); do test $(cat /data/$i/file) = $i; done
  umount /data
}

cat > /etc/drbd.d/r0.res <<END
resource r0 {
  device /dev/drbd0; disk $1; meta-disk internal;
  on node { address 10.1.0.2:7788; }
  on absent { address 10.1.0.3:7788; }
}
END
drbdadm create-md r0
drbdadm up r0
drbdadm primary --force r0
mkfs.ext4 -q -E nodiscard /dev/drbd0 64M
mount /dev/drbd0 /data
restarts 'drbd worker$' 'lockstep drbd upgrade'
e2fsck -fn /dev/drbd0

mkfs.gfs2 -O -q -K -p lock_nolock -J 8 $2 16384
mount -t gfs2 $2 /data
restarts '[m]ount.gfs2 --worker' 'lockstep gfs2 upgrade /data'
/usr/sbin/fsck.gfs2 -nq $2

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
lockstep cluster daemon > /run/cluster.out 2>&1 &
mkfs.gfs2 -O -q -K -p lock_dlm -t lab:data -J 8 $2 16384
until crm configure property stonith-enabled=false; do sleep 0.1; done
crm -w configure primitive dlm ocf:pacemaker:controld params allow_stonith_disabled=true
mount -t gfs2 $2 /data
restarts '[m]ount.gfs2 --worker' 'lockstep gfs2 upgrade /data'
/usr/sbin/fsck.gfs2 -nq $2

mkfs.ext4 -qF -E nodiscard $2 256M
mount $2 /bricks
glusterd
gluster --mode=script volume create v replica 2 10.1.0.2:/bricks/a 10.1.0.2:/bricks/b force
gluster volume start v
mount -t glusterfs 10.1.0.2:/v /data
restarts '[m]ount.glusterfs --worker' 'lockstep mount.glusterfs --upgrade /data'
