# Writes, compiles, links and runs a program.
for n in $(seq 12); do echo "int f$n(int x) { return x * $n; }" > f$n.c; done
{ for n in $(seq 12); do echo "int f$n(int);"; done; echo '#include <stdio.h>'; echo 'int main(void) { int s = 0;'; for n in $(seq 12); do echo "s += f$n($n);"; done; echo 'printf("%d\n", s); return 0; }'; } > main.c
gcc -c *.c && ar rcs lib.a f*.o && gcc -o program main.o lib.a && ./program; ls
