# The deepest path that fits below the brick.
python3 - <<'P'
import os
root = os.getcwd()
for n in range(70): os.mkdir("directory-with-a-long-name-%03d-%s" % (n, "x" * 20)); os.chdir("directory-with-a-long-name-%03d-%s" % (n, "x" * 20))
open("file", "w").write("down here"); print(open("file").read())
for n in range(35): os.chdir("..")
print(sorted(os.listdir(".")))
try: os.mkdir("y/" * 3000)
except OSError as error: print(error.strerror)
P
find . | wc -l; rm -r directory*; ls
