# chown(2): permission checks and effects on the mode.
as() { setpriv --reuid 1000 --regid 1000 --groups 1001 sh -c "$1"; }
mkdir d; chown 1000:1000 d; as 'touch d/f; chown 1001 d/f; chgrp 1001 d/f; chgrp 1002 d/f; stat -c "%u %g" d/f; chown 1000 d/f'
chown 4294967294:70000 d/f; stat -c '%u %g' d/f; chown 0:0 d/f; as 'chown 1000 d/f; chgrp 1000 d/f; rm -f d/f; ls d'
