# Reported disk usage.
df -P . | awk 'NR == 2 {print ($2 > 100000), ($4 < $2)}'; stat -f -c '%l %t' .; dd if=/dev/urandom of=f bs=1M count=5 2>/dev/null; sync f; stat -c '%s %b' f; du -k f | cut -f1
