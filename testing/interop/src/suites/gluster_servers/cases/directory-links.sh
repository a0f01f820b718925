# The link count of a directory, and its path as seen from below.
mkdir -p d/a d/b d/c/e; touch d/f; stat -c '%n %h' d d/a d/c; rmdir d/a; stat -c %h d; mv d/c .; stat -c '%n %h' d . ; test c/.. -ef . && echo here
find . -mindepth 1 -printf '%p %y\n' | sort
