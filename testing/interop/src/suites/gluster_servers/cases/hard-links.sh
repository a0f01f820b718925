# Many hard links to one file, in several directories.
mkdir d e; echo text > f; ln f d/1; ln f e/2; ln d/1 e/3; ln f d/1; ln d x; ln missing y
stat -c '%n %h' f d/1 e/2 e/3; test f -ef e/3 && echo same
rm f; cat e/3; echo more >> d/1; cat e/2; mv d/1 e/2; ls -R; stat -c '%n %h' e/* d/*; rm e/2 e/3; ls -R
for n in $(seq 40); do ln d/1 e/$n; done; stat -c %h d/1; rm -r e; stat -c %h d/1
