# GlusterFS's glusterd and command show the memory, inodes, open files and pending calls of our brick.
create 1
start b0
status() { gluster volume status v "$@"; }
shows() { # VIEW PATTERN
    status $1 | grep -c "$2" >/dev/null
}

shows clients '^Clients connected : 2'
shows mem '^Uordblks : [1-9]'
shows callpool '^Pending calls: 0'
mkdir /mnt/v/{a,b}
exec 7>>/mnt/v/a/one 8>/mnt/v/b/two
shows inode '^Active Inodes *: 2$'
shows inode '^LRU Inodes *: 2$'
[ $(status fd | grep -c "^[01]  *$$  *1  *[0-9]") = 2 ]

flock 7
flock /mnt/v/a/one true 7>&- 8>&- &
waiter=$!
await shows callpool '^Pending calls: 1'
shows callpool "PID *: $waiter$"
for view in mem inode fd callpool; do
    status $view --xml | python3 -c 'import sys, xml.etree.ElementTree as e; assert e.parse(sys.stdin).findtext("opRet") == "0"'
done
exec 7>&- 8>&-
wait $waiter
await shows callpool '^Pending calls: 0'
await shows inode '^Active Inodes *: 0$'
