# Creates files and directories, including the error cases.
mkdir d; mkdir d; mkdir d/x/y; mkdir -p d/x/y; ls -R
set -C; echo one > f; echo two > f; set +C; cat f
touch d/x/y/z; cat d; cat missing; echo x > d
touch f/below; ls f/below
stat -c '%n %F %a %s %h' f d d/x
