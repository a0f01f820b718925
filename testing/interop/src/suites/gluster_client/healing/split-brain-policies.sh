# favorite-child-policy, applied by a mount and by the daemon. The first copy is larger, the second one newer.
create 2
files="size mtime ctime majority daemon"
write 'mkdir d; for f in $files mode; do echo old >$f; done'
without 1 'for f in $files; do echo first and long | tee $f d/$f >/dev/null; done; chmod 700 mode'
without 0 'for f in $files; do echo second | tee $f d/$f >/dev/null; done; chmod 750 mode'
for policy in majority size mtime ctime; do
    volume set v cluster.favorite-child-policy $policy
    attach
    try "read('$policy')" "read('d/$policy')"
    detach
done
start_daemon
await nudged is_healed
bricks
