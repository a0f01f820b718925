# SQLite in both journal modes, from two processes at once.
cat > s.py <<'P'
import os, sqlite3, sys
db = sqlite3.connect("db", timeout=60)
for n in range(20):
    with db: db.execute("insert into t values (?, ?)", (int(sys.argv[1]), n))
P
for mode in delete truncate; do rm -f db; python3 -c "import sqlite3; d = sqlite3.connect('db'); print(d.execute('pragma journal_mode=$mode').fetchone()); d.execute('create table t (a, b)'); d.commit()"
for n in 1 2 3; do python3 s.py $n & done; wait; python3 -c "import sqlite3; d = sqlite3.connect('db'); print(d.execute('select count(*), sum(b) from t').fetchone(), d.execute('pragma integrity_check').fetchone())"; done; ls
