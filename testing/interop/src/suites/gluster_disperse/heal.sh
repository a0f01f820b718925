# Each healer repairs what each client has changed without some bricks. The healed bricks then have to serve.
create
attach ours
change ours tree 1 50
detach ours
seed=2
for writer in ours theirs; do
    for maker in ours theirs; do
        lose $first
        attach $writer
        change $writer tree $((seed++)) 40
        prepare_for $maker $writer
        sleep 2
        detach $writer
        [ -n "$(pending)" ]
        revive
        attach ours theirs
        matches $writer
        detach ours theirs
        heal $maker
        [ -z "$(pending)" ]
        # Without this xattr a brick reports the time of the heal as the ctime.
        [ $maker = theirs ] || find /srv/b0/tree -print0 | xargs -0 getfattr -h -n trusted.glusterfs.mdata &>/dev/null
        matches_without "$last"
        # GlusterFS's client stores missing timestamps when it reads, which leaves the absent bricks stale.
        [ $maker = ours ] || heal $maker
    done
done
