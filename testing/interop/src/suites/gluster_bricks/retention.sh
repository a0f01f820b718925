# Both implementations' bricks put files into the same WORM states, and each enforces the other's.
state() { getfattr --absolute-names --only-values -n trusted.reten_state /srv/b0/$1 | tr -d '\0'; }
is_closed() { getfattr --absolute-names -n trusted.worm_file /srv/b0/$1; }
append() { echo more | dd of=$1 oflag=append conv=notrunc status=none; }

first() {
    cd /mnt/v
    for name in kept idle brief; do echo $name >$name; await is_closed $name; done
    chmod a-w kept brief
    touch -a -d "@$(($(stat -c %X kept) + 1000))" kept
    echo "retained: $(state kept), $(outcome append kept), $(outcome mv kept moved), $(outcome ln kept link)"
    echo "before the mtime: $(outcome touch -a -d 2001-01-01 brief)"
    touch -a -d "@$(stat -c %Y brief)" brief
    echo "not committed: $(outcome append idle)"
}

second() {
    cd /mnt/v
    echo "still retained: $(outcome rm -f kept), $(state kept)"
    echo "expired: $(outcome append brief), $(state brief), $(outcome rm -f brief)"
    configure set v features.auto-commit-period 1
    sleep 2
    echo "idle: $(outcome append idle), $(state idle)"
    cat kept idle
}

story() { # FIRST SECOND: the brick that is ours before and after the takeover
    create 1
    volume set v features.worm-file-level on features.default-retention-period 3600
    start $1
    first
    stop
    start $2
    second
    destroy
}

story '' '' >/mnt/stage/expected
grep -q '^retained: 3/4600/180, Read-only' /mnt/stage/expected
story b0 '' >/mnt/stage/handed-back
story '' b0 >/mnt/stage/taken-over
diff /mnt/stage/expected /mnt/stage/handed-back
diff /mnt/stage/expected /mnt/stage/taken-over
