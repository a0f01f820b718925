# $1: lockstep, $2: a device, $3: a directory. The mount's namespace ends, normally and by SIGKILL, and sync(2) does not hang.
unshare --mount "$1" mount.gfs2 "$2" "$3"
timeout 20 sync
mounted='"$0" mount.gfs2 "$1" "$2"; touch "$2/mounted"; sleep 60'
unshare --mount --pid --fork --kill-child --mount-proc bash -euc "$mounted" "$1" "$2" "$3" & container=$!
sleep 2; kill -KILL $container
timeout 20 sync
# The kernel releases the device a little later.
for try in $(seq 50); do "$1" mount.gfs2 "$2" "$3" 2>/dev/null && break; sleep 0.1; done
test -e "$3/mounted"
umount "$3"
