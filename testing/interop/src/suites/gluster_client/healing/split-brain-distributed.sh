# Split brains in two replica sets, and a replaced brick.
replicas=2 create 4
files=$(seq -f f%g 8)
write 'for f in $files; do echo old >$f; done'
without "1 3" 'for f in $files; do echo first and long >$f; done'
without "0 2" 'for f in $files; do echo second >$f; done'
heal info summary
for f in f1 f2 f3; do heal split-brain bigger-file /$f; done
for f in f4 f5 f6; do heal split-brain source-brick $host:/srv/b3 /$f; done
for brick in b1 b2; do heal split-brain source-brick $host:/srv/$brick; done
await is_healed
volume replace-brick v $host:/srv/b3 $host:/srv/b4 commit force
await are_online 4
start_daemon
await nudged is_healed
diff -r -x '.glusterfs*' /srv/b{2,4}
bricks $files
