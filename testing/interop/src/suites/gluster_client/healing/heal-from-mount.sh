# A mount reads the good copy, and heals exactly what its options allow.
create 2
write 'mkdir d; echo old | tee data metadata d/gone >/dev/null'
without 0 'echo newer >data; chmod 600 metadata; rm d/gone'
look() { cat data metadata; ls d; }
is_clean() { look; ! bricks $1 | grep trusted.afr; }
attach
look
# The original may show the stale copy's mode.
[ $client = GlusterFs ] || [ $(stat -c %a metadata) = 600 ]
detach
bricks
for step in data:data metadata:metadata entry:d; do
    volume set v cluster.${step%:*}-self-heal on
    attach
    await is_clean ${step#*:}
    detach
    bricks
done
