# Of many processes that create the same name, exactly one succeeds.
for n in $(seq 12); do (mkdir same 2>/dev/null && echo won) & done; wait
for n in $(seq 12); do (set -C; (echo $n > excl) 2>/dev/null && echo won) & done; wait; wc -l < excl
for n in $(seq 8); do echo $n > r$n; (mv r$n target) & done; wait; ls; wc -c < target
for n in $(seq 8); do (mkdir -p a/b/c/d && touch a/b/c/d/$n) & done; wait; ls a/b/c/d
