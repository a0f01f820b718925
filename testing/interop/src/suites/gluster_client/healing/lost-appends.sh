# A power cut can leave a brick with a clean changelog and without the data that was appended. The longer copy is read.
create 2
write 'for f in 0 1; do echo contents >$f; done'
truncate -s 0 /srv/b0/0 /srv/b1/1
attach
stat -c %s 0 1
[ "$(cat 0 1 | xargs)" = "contents contents" ]
detach
