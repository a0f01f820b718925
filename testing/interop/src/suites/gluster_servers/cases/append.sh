# Two concurrent appenders must not overwrite each other.
for n in 1 2 3 4; do (for m in $(seq 25); do echo "$n $m" >> f; done) & done; wait; wc -l f; sort f | md5sum
exec 3>>f 4>>f; echo three >&3; echo four >&4; echo three >&3; tail -3 f; : > f; echo five >&4; cat f
