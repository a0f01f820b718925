# Every brick gets the directory for anonymous inodes, and no mount can enter it.
create 2
write 'mkdir old'
without 0 'mv old new'
attach
try 'os.stat("old")'
ls -d /srv/b?/.glusterfs-anonymous-inode-* | wc -l
export name=$(basename /srv/b0/.glusterfs-anonymous-inode-*)
try 'os.listdir(os.environ["name"])'
detach
