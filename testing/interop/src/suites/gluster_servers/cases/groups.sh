# A user with more groups than fit in an RPC header.
touch f; chown 0:5040 f; chmod 060 f
groups=$(seq -s, 5000 5060); setpriv --reuid 1000 --regid 1000 --groups "$groups" sh -c 'cat f && echo text > f && cat f'
setpriv --reuid 1000 --regid 1000 --groups 5001 cat f
mkdir d; chown 0:5060 d; chmod 2770 d; setpriv --reuid 1000 --regid 1000 --groups "$groups" touch d/x; stat -c '%u %g %a' d/x
