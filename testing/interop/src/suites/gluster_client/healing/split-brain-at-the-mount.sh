# The errors that applications get in a split-brain, and how it is inspected and resolved through attributes.
create 2
write 'mkdir d; echo old | tee data mode fine >/dev/null'
without 1 'echo first >data; chmod 700 mode; echo 1 | tee d/gfid d/type d/one >/dev/null'
without 0 'echo other >data; chmod 750 mode; echo 2 | tee d/gfid d/two >/dev/null; mkdir d/type'
# Equal sizes and times: nothing tells the kernel that another choice has other contents.
times=$(getfattr --only-values -n trusted.glusterfs.mdata /srv/b0/data | base64 -w0)
setfattr -n trusted.glusterfs.mdata -v 0s$times /srv/b1/data
# The kernel checks permissions first, and the original gives it the attributes of such a file only with a lookup.
[ $client = Lockstep ] || attributes_s=60
attach
for f in data mode d/gfid d/type; do
    try "read('$f')" "append('$f')" "os.chmod('$f', 0o600)" "os.setxattr('$f', 'user.a', b'1')"
    [ $client = GlusterFs ] || grep -q "\"/$f\" is in .*split-brain" /var/log/glusterfs/mnt-v.log
done
try "os.truncate('data', 0)" "read('d/one')" "read('d/two')" "sorted(os.listdir('d'))"
for f in data mode fine d; do try "os.getxattr('$f', 'replica.split-brain-status').rstrip(bytes(1))"; done
put() { try "os.setxattr('$1', 'replica.split-brain-$2', b'$3')"; }
put fine choice v-client-0
for choice in v-client-0 v-client-1 nonsense none; do
    put data choice $choice
    try "read('data')" "append('data')"
done
for choice in v-client-1 v-client-0; do
    put mode choice $choice
    try "oct(os.stat('mode').st_mode)"
done
if [ $client = GlusterFs ]; then
    # Without these it accepts heal-finalize and does nothing.
    detach
    volume set v cluster.data-self-heal on cluster.metadata-self-heal on
    attach
fi
put data heal-finalize nonsense
put data heal-finalize v-client-0
put mode heal-finalize v-client-1
put fine heal-finalize v-client-1
try "read('data')" "read('mode')" "oct(os.stat('mode').st_mode)"
[ "$(cat data /srv/b1/data; stat -c %a /srv/b0/mode)" = $'first\nfirst\n750' ]
bricks data mode d/gfid d/type
if [ $client = Lockstep ]; then
    # The original has no command for a type split brain.
    volume heal v split-brain source-brick $host:/srv/b0 /d/type
    [ "$(cat d/type /srv/b1/d/type)" = $'1\n1' ]
fi
