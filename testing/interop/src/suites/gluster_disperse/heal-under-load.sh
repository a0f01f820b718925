# A file is healed while both clients write to it, by either healer.
create performance.write-behind off disperse.self-heal-window-size 1
trap 'touch /mnt/log{0,1}.stop' EXIT
attach ours
head -c 3000000 /dev/zero >/mnt/ours/records
for maker in ours theirs; do
    rm -f /mnt/log*
    lose 0
    python3 "$here/records.py" write /mnt/ours/records /mnt/log0 0 2 &
    writers=$!
    await test -s /mnt/log0
    revive
    attach theirs
    python3 "$here/records.py" write /mnt/theirs/records /mnt/log1 1 2 &
    writers="$writers $!"
    sleep 2
    start_healer $maker
    version() { getfattr --absolute-names --only-values -n trusted.ec.version /srv/b$1/records | od -An -N8 -tx8; }
    # GlusterFS's healer unlocks the file between data and metadata. A write in that gap takes another crawl, so
    # writers that never pause can keep it from finishing.
    crawl_again() {
        if [ $maker = theirs ] && [ $SECONDS -ge $((started + 20)) ]; then touch /mnt/log{0,1}.slow; fi
        if [ $maker = $servers ]; then
            volume heal v
        elif [ $maker = theirs ] && [ $SECONDS -ge $((crawled + 4)) ]; then
            stop_healer
            start_healer theirs
            crawled=$SECONDS
        fi
    }
    has_caught_up() { [ "$(version 0)" = "$(version 1)" ] || { crawl_again; false; }; }
    started=$SECONDS crawled=$SECONDS
    await has_caught_up
    touch /mnt/log{0,1}.stop
    for writer in $writers; do wait $writer; done
    finish_healing $maker
    lose $last
    for client in ours theirs; do python3 "$here/records.py" check /mnt/$client/records /mnt/log{0,1}; done
    revive
    detach ours theirs
    attach ours
    head -c 3000000 /dev/zero >/mnt/ours/records
done
