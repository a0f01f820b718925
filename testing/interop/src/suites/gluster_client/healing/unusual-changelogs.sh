# Changelogs of GlusterFS before 3.6, and of bricks that blame only each other.
create 3
volume heal v granular-entry-heal disable
write 'echo old >unfinished; mkdir rivals; touch rivals/kept'
gfid() { python3 -c 'import os, sys, uuid; print(uuid.UUID(bytes=os.getxattr(sys.argv[1], "trusted.gfid")))' $1; }
blame() { # BRICK NAME WHOM COUNTS
    setfattr -n trusted.afr.v-client-$3 -v 0x$4 /srv/b$1/$2
    touch /srv/b$1/.glusterfs/indices/xattrop/$(gfid /srv/b$1/$2)
}
echo new >/srv/b1/unfinished
blame 1 unfinished 1 000000010000000000000000
for number in 0 1; do find /srv/b$number -inum $(stat -c %i /srv/b$number/rivals/kept) -delete; done
blame 0 rivals 2 000000000000000000000001
blame 2 rivals 0 000000000000000000000001
start_daemon
await nudged is_healed
cat /srv/b?/unfinished
ls /srv/b?/rivals
