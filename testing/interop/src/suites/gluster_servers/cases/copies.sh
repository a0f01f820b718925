# Copies a small tree with cp -a, compares it, and removes it.
mkdir t; for d in 1 2 3 4 5; do mkdir t/$d; for n in $(seq 20); do seq $((d * n)) > t/$d/$n; done; done
cp -a t u; diff -r t u && echo equal; find u -newer t/5/20 | wc -l; rm -r t; find . | wc -l; find u -type f -exec md5sum {} + | sort | md5sum
