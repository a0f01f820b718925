# What Lockstep's mount and bricks do together: stored times, the removal of a tree, and mandatory locks.
create 4 replica 2
volume set v features.ctime off
start b0 b1 b2 b3
mkdir -p /mnt/v/tree/below /mnt/ours
touch -d 2001-01-01 /mnt/v/tree/below/{1..8} /mnt/v/old
configure set v features.ctime on ctime.noatime off locks.mandatory-locking forced enforce-mandatory-lock on
"$lockstep" mount.glusterfs $host:/v /mnt/ours -o attribute-timeout=0,entry-timeout=0
cd /mnt/ours

[ "$(date -r old +%F)" = 2001-01-01 ]
[ $(getfattr --absolute-names -e hex -n trusted.glusterfs.mdata /srv/b*/old | grep = | uniq -c | awk '{ print $1 }') = 2 ]
touch old
[ $(stat -c '%.X %.Y %.Z' old | xargs -n 1 | uniq | wc -l) = 1 ]
before=$(stat -c %.X old)
cat old
[ $(stat -c %.X old) != $before ]

[ "$(outcome setfattr -n glusterfs.dht.nuke -v 1 .)" = 'Operation not permitted' ]
setfattr -n glusterfs.dht.nuke -v 1 tree/below
rmdir tree
await sh -c '! find /srv/b*/.glusterfs/landfill -mindepth 1 | grep .'

append() { echo $1 | dd of=old oflag=append conv=notrunc status=none; }
exec 5>>old
flock 5
echo holder >&5
[ "$(outcome append other)" = 'Resource temporarily unavailable' ]
setfattr -n trusted.glusterfs.enforce-mandatory-lock -v 1 old
exec 6>>old
flock -n 6
[ "$(outcome sh -c 'echo fenced | cat >&5')" = 'Device or resource busy' ]
echo successor >&6
exec 5>&- 6>&-
setfattr -x trusted.glusterfs.enforce-mandatory-lock old
await sh -c '[ "$(timeout 5 cat old | xargs)" = "holder successor" ]'
cd /
await umount /mnt/ours
