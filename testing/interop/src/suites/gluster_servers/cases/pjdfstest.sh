# The POSIX conformance suite https://github.com/saidsay-so/pjdfstest.
chmod 755 . ; mkdir t; cat > c.toml <<'C'
features = { posix_fallocate = {}, rename_ctime = {}, utime_now = {}, utimensat = {} }
settings = { naptime = 0.02, allow_remount = false }
dummy_auth = { entries = [["nobody", "nogroup"], ["daemon", "daemon"]] }
C
pjdfstest -c c.toml -p t 2>&1 | tee report | awk '$NF == "FAILED" { print "FAILED", $1 }' | sort
