# Fragments and attributes are damaged on the bricks. Our client returns the right data or EIO, and logs the path.
create
attach ours
for name in flipped torn short shorter missing config versions; do
    head -c $((20 * stripe + 7)) /dev/urandom | tee /mnt/model/$name >/mnt/ours/$name
done
detach ours
await is_healed
spoil() { head -c 512 /dev/urandom | dd of=/srv/b$1/$2 bs=512 seek=16 conv=notrunc status=none; }
is_logged() { grep -q "/$1 is damaged: .*$2" /var/log/glusterfs/{mnt-ours,*shd*,*healer*}.log -s; }
is_right() { cmp /mnt/model/$1 /mnt/ours/$1; }
is_refused() { fails 'Input/output error' cat /mnt/ours/$1; }

spoil 1 flipped
for brick in $first $data; do spoil $brick torn; truncate -s 1024 /srv/b$brick/shorter; done
truncate -s 1024 /srv/b1/short
find /srv/b1 -samefile /srv/b1/missing -print0 | xargs -0 rm
setfattr -n trusted.ec.config -v 0x0102 /srv/b1/config
for brick in $first $data; do setfattr -n trusted.ec.version -v 0x$(printf %016x%016x $((brick + 5)) 1) /srv/b$brick/versions; done
volume set v disperse.read-policy round-robin
attach ours
for name in short missing config; do is_right $name; done
for name in torn shorter versions; do is_refused $name; done
is_logged torn "bytes $((16 * stripe)) to $((17 * stripe - 1)) contradict"
is_logged shorter "too few fragments reach bytes $((2 * stripe)) to"
cmp <(dd if=/mnt/ours/shorter bs=$stripe count=2 iflag=direct status=none) <(head -c $((2 * stripe)) /mnt/model/shorter)
is_logged versions "too few bricks agree"
if [ $redundancy = 1 ]; then
    # One spare fragment shows that a stripe is wrong, but not where.
    is_refused flipped
    cat /mnt/model/flipped >/mnt/ours/flipped
else
    is_repaired() { is_right flipped && is_logged flipped "outvoted the fragments on bricks .1."; }
    await is_repaired
fi

# A torn stripe stays unreadable without spare fragments. The rest is readable, and an overwrite ends the damage.
part() { dd if=/mnt/$1/torn bs=$stripe iflag=direct status=none "${@:2}"; }
is_listed() { pending | grep -x /torn; }
await is_listed
lose $last
fails 'Input/output error' part ours skip=16 count=1
cmp <(part ours count=16; part ours skip=17) <(head -c $((16 * stripe)) /mnt/model/torn; tail -c +$((17 * stripe + 1)) /mnt/model/torn)
revive
detach ours
attach ours
dd if=/mnt/model/torn of=/mnt/ours/torn bs=$stripe skip=16 seek=16 count=1 conv=notrunc status=none
rm /mnt/{ours,model}/{shorter,versions}
for name in short config; do echo more | tee -a /mnt/model/$name >>/mnt/ours/$name; done
detach ours
heal ours
is_logged config "brick 1 has an invalid trusted.ec.config"
matches_without "$last"
