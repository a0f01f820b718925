as() { local user=$1; shift; setpriv --reuid=$user --regid=$user --clear-groups sh -c "$*"; }
chmod 755 .; umask 022
mkdir d; chmod 700 d; echo secret > d/f; chmod 600 d/f
as 1000 'cat d/f; ls d'
setfacl -m u:1000:rwx d; setfacl -m u:1000:r d/f; getfacl -n d d/f; stat -c '%n %a' d d/f
as 1000 'cat d/f; echo x >> d/f; echo new > d/g; ls d; rm d/g'
as 1001 'cat d/f; ls d'
# New entries inherit the default ACL, which replaces the umask.
setfacl -d -m u:1001:rwX,g:7:r d; setfacl -m u:1001:x d
mkdir d/sub; echo below > d/sub/h; (umask 077; touch d/made; mkdir d/dir; mkfifo d/pipe; ln -s f d/link)
getfacl -n d/sub d/sub/h d/made d/dir d/pipe; stat -c '%n %a' d/sub d/sub/h d/made d/dir
as 1001 'cat d/sub/h; echo more >> d/sub/h; touch d/sub/i; ls d/sub; ls d'
# The mask limits the named users and groups.
chmod g=r d/sub/h; getfacl -n d/sub/h; as 1001 'echo more >> d/sub/h'
setfacl -x u:1000 d; as 1000 'ls d'
as 1000 'setfacl -m u:1000:rwx d'
setfacl -b d; getfacl -n d; setfacl -k d/sub; getfacl -n d/sub
cat d/f d/sub/h
