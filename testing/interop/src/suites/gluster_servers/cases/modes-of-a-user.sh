# Permission checks for an unprivileged user, and the mode bits that its writes clear.
as() { setpriv --reuid 1000 --regid 1000 --clear-groups sh -c "$1"; }
mkdir theirs; chown 1000:1000 theirs; chmod 755 .; touch ours; chmod 666 ours; chmod 600 theirs/../ours; echo s > ours
as 'cat ours; echo x > ours; echo x > new; rm -f ours; chmod 777 ours; mv theirs x; touch theirs/f; chown 0 theirs/f; chgrp 0 theirs/f; chmod 6755 theirs/f; echo x > theirs/f; stat -c %a theirs/f; ln ours theirs/l; ls theirs'
chmod 1777 theirs; touch theirs/roots; mkdir theirs/rootsdir; as 'rm -f theirs/roots; rmdir theirs/rootsdir; mv theirs/roots theirs/x; ls theirs'
chown 1001 theirs; touch theirs/other; chown 1001 theirs/other; as 'rm -f theirs/other; rm -f theirs/f; ls theirs'
chmod 711 theirs; chmod 644 theirs/other; as 'ls theirs; cat theirs/other && echo readable; cat theirs/missing'
chmod 744 theirs; as 'ls theirs; cat theirs/other'
