# $1: lockstep, $2: a loop device on a sparse file, $3: a directory. Freed blocks are discarded: immediately with `discard`, otherwise
# by fstrim(8).
mounted=$3
chmod 755 "$(dirname "$3")"
image=$(losetup --noheadings --output BACK-FILE "$2")
trap 'umount "$3"' EXIT
takes_mib() { echo $(($(stat -c %b "$image") / 2048)); }
gives_back() { for try in $(seq 50); do sync -f "$mounted"; test $(takes_mib) -lt 50 && return; sleep 0.1; done; return 1; }
for option in discard nodiscard; do
    "$1" mount.gfs2 "$2" "$3" -o $option
    dd if=/dev/urandom of="$3/much" bs=1M count=60 iflag=fullblock
    echo kept > "$3/little"
    sync -f "$3"
    test $(takes_mib) -ge 60
    rm "$3/much"
    if [ $option = nodiscard ]; then
        sleep 1; sync -f "$3"
        test $(takes_mib) -ge 60
        ! setpriv --reuid 65534 fstrim "$3" 2> "$image.said"
        grep "Operation not permitted" "$image.said"
        fstrim --verbose "$3"
    fi
    gives_back
    umount "$3"
done
"$1" mount.gfs2 "$2" "$3"
test "$(cat "$3/little")" = kept
