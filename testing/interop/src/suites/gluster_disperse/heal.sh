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
        sleep 2
        detach $writer
        [ -n "$(pending)" ]
        revive
        attach ours theirs
        matches $writer
        detach ours theirs
        heal $maker
        [ -z "$(pending)" ]
        matches_without "$last"
    done
done
