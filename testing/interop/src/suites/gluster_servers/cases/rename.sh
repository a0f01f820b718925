# Renames each file type over each other type.
mkdir empty full other; touch full/inside; echo a > a; echo b > b; ln -s a link; mkfifo pipe
try() { python3 -c 'import os,sys
try: os.rename(*sys.argv[1:]); print("renamed", *sys.argv[1:])
except OSError as error: print(*sys.argv[1:], error.strerror)' "$@"; }
try a b; cat b; try b b; try b full; try full b; try full empty; ls -R; try other empty; try empty other
try missing b; try b missing/b; try link b; readlink b; try pipe b; stat -c %F b
try full full/inside; try full full/inside/x; try . x; try empty/. x; try other ..
ls -R
