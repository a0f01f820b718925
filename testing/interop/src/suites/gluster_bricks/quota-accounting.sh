# In each replica set, a brick of ours and one of GlusterFS record the same usage for the same work: after the crawl,
# after changes, after each has taken over the other's directory, and after quota was disabled.
figures() { # BRICK
    cd /srv/$1
    find . -name '.glusterfs*' -prune -o -print0 | sort -z |
        xargs -0 getfattr -h -d -e hex -m '^trusted.(glusterfs.quota|pgfid)' |
        awk '/^#/ { file = $3 } /=/ { print file, $0 }'
}
are_equal() {
    ls -lR /mnt/v >/dev/null
    diff <(figures b0) <(figures b1) && diff <(figures b2) <(figures b3)
}
compare() { # STAGE
    await are_equal
    echo "$1: $(cat <(figures b0) <(figures b2) | wc -l) attributes are identical"
}

work() { # DIRECTORY
    mkdir -p /mnt/v/$1/{a/deep/er,b,c,gone}
    cd /mnt/v/$1
    for n in $(seq 12); do fill a/f$n $((n * 7)); echo $n >a/deep/er/s$n; done
    for n in 1 2 3; do mv a/f$n a/renamed$n; mv a/f$((n + 3)) b/; done
    mv a/f7 a/f8
    mv a/deep c/
    rm a/f9 c/deep/er/s1
    rmdir gone
    truncate -s 3000 a/f10
    echo more >>a/f11
    fallocate -l 64k b/allocated
    ln a/f12 b/linked
    ln -s $(printf %0200d 0) b/symlink
    mkfifo b/fifo
    cd /
}

create 4 replica 2
volume set v cluster.self-heal-daemon off
start b0 b2
work before
enable_quota
compare crawled
quota limit-usage /before 100MB 50%
quota limit-objects /before/a 1000
work after
compare changed
gluster volume quota v list | grep -q '^/before  *100.0MB  *50%(50.0MB)  *[0-9.]*KB'
gluster volume quota v list-objects | grep -q '^/before/a  *1000  *80%(800)  *7  *1 '

stop
for brick in /srv/b?; do
    setfattr -n trusted.glusterfs.quota.size.1 -v 0x$(printf %016x 7 7 7) $brick/after/c
    setfattr -n trusted.glusterfs.quota.dirty -v 0x3100 $brick/after/c
done
start b1 b3
work swapped
rm -r /mnt/v/before/b /mnt/v/after/a
mv /mnt/v/before/c /mnt/v/after/moved
compare swapped
await is_counted after/c
await is_counted before

quota remove /before
quota disable
# GlusterFS's crawl follows symbolic links, so their attributes stay on its own bricks too.
is_clean() { [ -z "$(for brick in b0 b1 b2 b3; do figures $brick; done | sed '/symlink /d')" ]; }
await is_clean
await are_equal
enable_quota
compare "enabled again"
figures b1 | grep -c 'quota.size.2=' >/dev/null
