# Every form of `heal … split-brain`, on data, metadata and gfid split brains, and where it has to refuse.
create 2
# With times kept in an attribute, the original's glfsheal makes them equal before it compares them, and latest-mtime fails.
volume set v features.ctime off
data="bigger latest source by-gfid both rest1 rest2"
write 'mkdir dir names; for f in $data same mode fine; do echo old >$f; done'
without 1 'for f in $data names/{bigger,latest,source}; do echo first and long >$f; done; echo 1 | tee same >names/same
    chmod 700 mode both dir'
without 0 'for f in $data names/{bigger,latest,source}; do echo second >$f; done; echo 2 | tee same >names/same
    chmod 750 mode both dir'
heal info summary
heal split-brain bigger-file /names/bigger
# The original exits with 0 although it has resolved nothing.
# The original's `gluster` passes on the status of our glfsheal, which is an errno.
case $client-$servers in GlusterFs-*) refusal=0 ;; *-GlusterFs) refusal=76 ;; *) refusal=1 ;; esac
heal split-brain bigger-file /names/same | sed -e '/^Volume heal failed\.$/d' -e "s/^status $refusal\$/refused/"
heal split-brain latest-mtime /names/same
heal split-brain latest-mtime /names/latest
heal split-brain source-brick $host:/srv/b1 /names/source
start_daemon
await nudged eval '! bricks names names/{same,bigger,latest,source} | grep trusted.afr'
stop_daemon
infos $data same mode dir
bricks
for file in /bigger /bigger /same /mode /dir /fine /missing /missing/f relative; do heal split-brain bigger-file $file; done
for file in /latest /mode /dir; do heal split-brain latest-mtime $file; done
gfid=$(python3 -c 'import os, uuid; print(uuid.UUID(bytes=os.getxattr("/srv/b0/by-gfid", "trusted.gfid")))')
for file in /source /mode /dir /fine gfid:$gfid; do heal split-brain source-brick $host:/srv/b1 $file; done
heal split-brain source-brick $host:/srv/nowhere /rest1
bricks
# The original overwrites the smaller copy before it refuses. The bricks agree again once the last command has done that too.
heal split-brain bigger-file /both
lose 1
heal split-brain bigger-file /rest1
revive
heal split-brain source-brick $host:/srv/b0
heal info
bricks
