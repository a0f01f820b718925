# Which brick is read. Each copy is given its brick's number behind the volume's back.
create 3
volume set v cluster.choose-local off
write 'for f in $(seq 24); do echo x >$f; done'
for number in 0 1 2; do for f in $(seq 24); do echo $number >/srv/b$number/$f; done; done
readers() { # [MAKER]
    attach "$@"
    cat $(seq 24) | tr -d '\n'
    detach
}
hashed=$(readers)
[ $hashed = $(readers GlusterFs) ]
[[ $hashed = *[12]* ]]
for option in "read-hash-mode 0" "read-hash-mode 3" "read-subvolume v-client-2" "read-subvolume-index 1"; do
    volume set v cluster.$option
    echo "$option: $(readers)"
done
lose 1
echo "without that brick: $(readers)"
