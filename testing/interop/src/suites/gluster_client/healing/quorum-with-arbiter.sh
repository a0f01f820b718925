# An arbiter gives quorum, never serves contents, and keeps a stale copy from being read or written.
create 3 arbiter 1
write 'echo old | tee stale fine >/dev/null'
without 1 'echo newer >stale'
lose 0
attach
for f in stale fine; do try "read('$f')" "append('$f')" "os.chmod('$f', 0o600)" "os.stat('$f').st_size"; done
try "append('new')"
await is_unindexed dirty
lose 2
try "append('fine')" "read('fine')" "os.mkdir('d')"
detach
revive
start_daemon
await nudged is_healed
without 2 'echo last | tee fine newest >/dev/null'
await nudged is_healed
if [ $client = GlusterFs ] && glusterfs --version | grep '^glusterfs 11' >/dev/null; then
    # Unlike 10.3, GlusterFS 11.1 leaves the arbiter another mtime.
    bricks | sed '/^b2 new /s/mtime=b2/mtime=b0/'
else
    bricks
fi
