# Which operations fail with one of two bricks, and with which errno, under each kind of quorum.
create 2
for case in "none 1 0" "auto 1 1" "auto 1 0" "fixed 1 0" "fixed 2 1"; do
    read type least lost <<<$case
    echo "quorum-type $type, quorum-count $least, without brick $lost"
    volume set v cluster.quorum-type $type cluster.quorum-count $least
    attach
    mkdir "$case"
    cd "$case"
    echo old >f
    exec 7>>f
    lose $lost
    try "os.write(7, b'+'), os.fsync(7)" "append('f')" "append('new')" "os.mkdir('d')" "os.chmod('f', 0o600)" "read('f')" \
        "os.rename('f', 'g')" "sorted(os.listdir())" "os.unlink('g')"
    exec 7>&-
    detach
    revive
done
