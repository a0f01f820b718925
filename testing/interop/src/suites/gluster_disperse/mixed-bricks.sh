# Every second brick is GlusterFS's, as during a takeover. GlusterFS's client treats a brick as bad if its reply differs from the others'.
if glusterfs --version | grep '^glusterfs 11' >/dev/null; then volume set all cluster.op-version 110000; fi
create
for number in $(seq 1 2 $((count - 1))); do await gluster hand-back $host:/srv/b$number force; done
await are_online
attach ours theirs
change theirs theirs 1 150
change ours ours 2 50
for line in $(seq 10); do echo $line | tee -a /mnt/model/log | dd of=/mnt/theirs/log oflag=append conv=notrunc,fsync status=none; done
matches ours theirs
detach ours theirs
if grep 'Operation failed on' /var/log/glusterfs/mnt-theirs.log >&2; then false; fi
await is_healed
matches_without "$first"
