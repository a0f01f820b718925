# $1: lockstep, $2: a device, $3: a directory. The worker is killed repeatedly, and no application sees an error.
"$1" mount.gfs2 "$2" "$3"
holder=$(pgrep -f "mount.gfs2 --holder [0-9]+ $2 ")
trap 'umount "$3"' EXIT
mkdir "$3/work"
exec 5<>"$3/nameless"; echo "still here" >&5; rm "$3/nameless"
(
    for round in $(seq 100); do
        mkdir "$3/work/$round"; echo $round > "$3/work/$round/new"; mv "$3/work/$round/new" "$3/work/$round/file"
        ln "$3/work/$round/file" "$3/work/$round/link"; rm "$3/work/$round/file"
    done
) & work=$!
# While the worker restarts, there is no process to kill.
for round in $(seq 6); do sleep 0.2; pkill -KILL -P "$holder" || true; done
wait $work
test "$(cat /proc/self/fd/5)" = "still here"; exec 5>&-
for round in $(seq 100); do test "$(ls "$3/work/$round")" = link; test "$(cat "$3/work/$round/link")" = $round; done
