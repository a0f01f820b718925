# $1: lockstep, $2: a device, $3: a directory. The daemon is upgraded repeatedly while the file system is under load.
program=$(dirname "$3")/lockstep
cp "$1" "$program"
"$program" mount.gfs2 "$2" "$3"
trap 'umount "$3"' EXIT
holder=$(pgrep -f "mount.gfs2 --holder [0-9]+ $2 ")
mkdir "$3/work"
(
    for round in $(seq 200); do
        mkdir "$3/work/$round"; echo $round > "$3/work/$round/new"; mv "$3/work/$round/new" "$3/work/$round/file"
        ln "$3/work/$round/file" "$3/work/$round/link"; rm "$3/work/$round/file"; echo $round >> "$3/log"
    done
) & work=$!
for round in $(seq 5); do
    cp "$1" "$program.new"; mv "$program.new" "$program"
    "$program" gfs2 upgrade "$3"
    for try in $(seq 100); do test "/proc/$(pgrep -P "$holder" || echo none)/exe" -ef "$program" && break; sleep 0.1; done
    test "/proc/$(pgrep -P "$holder")/exe" -ef "$program"
done
wait $work
for round in $(seq 200); do test "$(ls "$3/work/$round")" = link; test "$(cat "$3/work/$round/link")" = $round; done
seq 200 | cmp - "$3/log"
