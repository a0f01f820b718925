# Three bytes of 16 MiB have changed: three blocks of 128 KiB are copied. The holes of a new file are not.
create 2
volume set v cluster.self-heal-window-size 1
write 'head -c 16M <(yes) >large'
without 1 'for at in 1M 7M 15M; do printf x | dd of=large bs=1 seek=$at conv=notrunc status=none; done; truncate -s 8M sparse'
start_daemon
await is_healed
copied() { grep -o 'copied_bytes=[0-9]*' /var/log/glusterfs/glustershd.log | awk -F= '{ sum += $2 } END { print sum + 0 }'; }
await eval '[ $(copied) -gt 0 ]'
echo "figure: $(copied) bytes copied" >&2
[ $(copied) = $((3 * 128 * 1024)) ]
[ $(stat -c %b /srv/b1/sparse) -le 16 ]
cmp /srv/b{0,1}/large
bricks
