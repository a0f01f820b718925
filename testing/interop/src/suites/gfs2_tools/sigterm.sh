# $1: lockstep, $2: a device, $3: a directory. SIGTERM, as from a service manager, unmounts the file system only if it is unused.
"$1" mount.gfs2 "$2" "$3"
holder=$(pgrep -f "mount.gfs2 --holder [0-9]+ $2 ")
echo open > "$3/file"
exec 5< "$3/file"
kill -TERM "$holder"
sleep 1
echo written > "$3/file"
# A worker that refused to exit is still restarted after a crash.
pkill -KILL -P "$holder"
test "$(cat "$3/file")" = written
exec 5<&-
kill -TERM "$holder"
# The suite is the first process of its namespace, and reaps no orphan. A zombie has no command line.
is_running() { grep -qs mount.gfs2 "/proc/$holder/cmdline"; }
for try in $(seq 100); do is_running || break; sleep 0.1; done
if is_running || mountpoint -q "$3"; then exit 1; fi
