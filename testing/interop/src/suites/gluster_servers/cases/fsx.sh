# Random reads, writes, truncations and mappings, checked against a copy in memory.
for seed in 1 2 3; do fsx -N 3000 -S $seed -q f 2>&1 | tail -3; done
