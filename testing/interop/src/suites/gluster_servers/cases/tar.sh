# An archive with every file type must survive a round trip.
mkdir -p t/d/e; echo a > t/a; ln t/a t/d/hard; ln -s ../a t/d/soft; mkfifo t/p; chmod 4750 t/a; chown -R 1000:1001 t/d; touch -d @77 t/d/e t/a; truncate -s 1M t/sparse; setfattr -n user.a -v b t/a
tar --xattrs -cSf t.tar t; mkdir back; tar --xattrs --same-owner -xpf t.tar -C back
list() { (cd $1; find . -printf '%p %y %m %U %G %s %T@ %n %l\n' | grep -v ' d .*\. ' | sort); }; list t > 1; list back/t > 2; diff 1 2 && echo the same; getfattr -d back/t/a; wc -l 1
rm -r t back; ls
