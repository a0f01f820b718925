# Explicit and implicit timestamp updates.
touch -d @1.123456789 f; stat -c '%.9X %.9Y' f; touch -a -d @5 f; stat -c '%X %Y' f; touch -m -d @-7 f; stat -c '%X %Y' f
touch -d @4294967297 f; stat -c %Y f; touch -r f g; stat -c %Y g
python3 - <<'P'
import os, time
def newer(what, before, field):
    now = getattr(os.stat(what), field); print(what, field, "newer" if now > before else "same"); return now
os.mkdir("d"); open("d/f", "w").close()
for work in ["open('d/f','a').write('x')", "os.chmod('d/f', 0o600)", "os.rename('d/f', 'd/g')", "os.rename('d/g', 'd/f')", "os.link('d/f', 'd/h')", "os.unlink('d/h')", "os.mkdir('d/e')", "os.rmdir('d/e')", "os.truncate('d/f', 9)", "os.truncate('d/f', 9)", "os.setxattr('d/f', 'user.a', b'x')", "open('d/f').read()", "os.utime('d/f')"]:
    before = os.stat("d"), os.stat("d/f"); time.sleep(0.02); exec(work); print(work)
    newer("d", before[0].st_mtime_ns, "st_mtime_ns"); newer("d", before[0].st_ctime_ns, "st_ctime_ns")
    newer("d/f", before[1].st_mtime_ns, "st_mtime_ns"); newer("d/f", before[1].st_ctime_ns, "st_ctime_ns")
P
chown 1000 g; chmod 666 f; setpriv --reuid 1000 --regid 1000 --clear-groups sh -c 'touch f && echo now; touch -d @9 f; touch -d @9 g; stat -c %Y g'
