# Both implementations' bricks keep the same files in the trash, and each continues with the other's trash.
describe() { # TRASH
    cd /mnt/v
    # The first lookup assigns a gfid, but GlusterFS's bricks refuse that in an inode's first second.
    sleep 2
    ls -lR $1 >/dev/null
    find $1 ! -type d -printf '%p %y %m %U %G %n %s\n' -o -printf '%p %m %U %G\n' | untimed
    find $1 -type f -exec md5sum {} + | untimed
    getfattr --absolute-names -e hex -n trusted.gfid /srv/b0/$1 | grep =
}
as_user() { setpriv --reuid 1000 --regid 1000 --clear-groups "$@"; }

first() {
    cd /mnt/v
    mkdir -p a/b scratch
    install -d -o 1000 -g 1000 -m 750 home
    for name in top a/b/deep a/kept a/linked a/replaced a/new scratch/gone; do seq 2000 >$name; done
    as_user sh -c 'echo mine >home/file; rm home/file'
    echo "as another user: $(outcome as_user rm -f a/kept)"
    fill a/large 100
    ln a/linked a/other
    ln -s nowhere a/symlink
    rm top a/b/deep a/large a/linked a/symlink scratch/gone
    mv a/new a/replaced
    describe .trashcan
    echo "rename the trash: $(outcome mv .trashcan elsewhere)"
}

second() {
    cd /mnt/v
    mv .trashcan/a/b/deep_* a/restored
    md5sum a/restored
    rm .trashcan/top_*
    rm a/other /mnt/internal/a/kept
    configure set v features.trash-dir bin
    configure set v features.trash-internal-op on
    ls -A
    describe bin
    getfattr --absolute-names -e hex -n trusted.gfid /srv/b0/bin/internal_op | grep =
    echo "remove internal_op: $(outcome rmdir bin/internal_op)"
}

story() { # FIRST SECOND: the bricks that are ours before and after the takeover
    create 2 replica 2
    start $1
    configure set v features.trash on
    configure set v features.trash-max-filesize 50KB features.trash-eliminate-path /scratch
    first
    stop
    start $2
    second
    destroy
}
story "" "" >/mnt/expected
cat /mnt/expected
for bricks in "b0 b1/" "/b0 b1" "b0/b1"; do
    story "${bricks%/*}" "${bricks#*/}" >/mnt/seen
    diff /mnt/expected /mnt/seen
done
