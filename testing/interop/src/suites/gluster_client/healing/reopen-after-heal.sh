# A file that was created while a brick was down is opened there once it is healed.
create 2
attach
lose 0
exec 5>>file
revive 5>&-
start_daemon 5>&-
is_open() { for _ in {1..64}; do echo line >&5; done; ls -lLi /proc/$(cat /run/gluster/vols/v/*b0.pid)/fd | grep -w "^ *$(stat -c %i /srv/b0/file)"; }
await test -e /srv/b0/file
await is_open
