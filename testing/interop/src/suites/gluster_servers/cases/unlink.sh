# Unlinks files, including open ones.
mkdir d; touch f d/g; rmdir d; rm d; unlink d; rmdir f; rm missing; rmdir missing; unlink f/x
exec 3<>d/g; rm d/g; rmdir d; echo text >&3; exec 3<&-; ls
python3 - <<'P'
import os
f = open("gone", "w+b"); os.unlink("gone"); f.write(b"abc"); f.flush(); os.ftruncate(f.fileno(), 2)
os.lseek(f.fileno(), 0, 0); print(os.read(f.fileno(), 9), os.fstat(f.fileno()).st_size)
P
touch new; exec 3<new; mv new other; echo text > other; cat <&3; ls
