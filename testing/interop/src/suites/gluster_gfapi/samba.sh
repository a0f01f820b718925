# Shares the volume with Samba's glusterfs module, on the client's loopback interface, and uses it with smbclient.
cat >smb.conf <<END
[global]
interfaces = lo
bind interfaces only = yes
smb ports = 445
map to guest = bad user
load printers = no
log file = /run/work/smbd.log
private dir = /run/work
lock directory = /run/work
state directory = /run/work
cache directory = /run/work
pid directory = /run/work
ncalrpc dir = /run/work/ncalrpc
[share]
path = /
vfs objects = glusterfs
glusterfs:volume = v
glusterfs:volfile_server = gluster-00-servers
glusterfs:logfile = /var/log/glusterfs/samba.log
kernel share modes = no
guest ok = yes
read only = no
END
chmod 777 /mnt/lockstep
smbd --daemon --configfile=/run/work/smb.conf </dev/null >/dev/null 2>&1
until ss -Htln 'sport = 445' | grep -q .; do sleep 0.2; done

# Runs the commands of one session. libgfapi idles for ten seconds at the end of each.
session() {
    printf '%s\n' "$@" | smbclient --configfile=smb.conf -N //127.0.0.1/share 2>&1 | tee output
}

head -c 5000001 /dev/urandom >sample
(umask 077; echo secret >/mnt/lockstep/private)
# Windows ignores case, for which Samba asks the bricks for a name's real spelling.
session 'mkdir Reports' 'put sample Reports/Annual.bin' 'get REPORTS/annual.BIN copy' 'get Reports/absent none' \
    'get private none'
cmp sample /mnt/lockstep/Reports/Annual.bin
cmp sample copy
test "$(stat -c %U /mnt/lockstep/Reports/Annual.bin)" = nobody
grep 'NOT_FOUND .*absent' output
grep 'ACCESS_DENIED .*private' output

for number in $(seq 150); do echo $number >/mnt/lockstep/Reports/from-the-mount-$number; done
session 'rename Reports/Annual.bin Reports/Old.bin' 'hardlink Reports/Old.bin link.bin' 'setmode link.bin +h' \
    'utimes link.bin -1 -1 2020:01:02-03:04:05 -1' 'allinfo link.bin' 'ls Reports/*' 'get Reports/from-the-mount-150 copy'
grep 'attributes: .*H' output
grep 'write_time: .* 2020' output
grep 'blocks available' output
test "$(grep -c '^  from-the-mount' output)" = 150
grep -x 150 copy

session 'deltree Reports'
test "$(ls /mnt/lockstep | xargs)" = 'link.bin private'
