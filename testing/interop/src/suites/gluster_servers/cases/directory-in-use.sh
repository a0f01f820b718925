# A working directory that is removed, or renamed.
mkdir -p a/b; cd a/b; rmdir ../b
# Outputs are compared line by line, and a local file system lists nothing where GlusterFS prints an error.
echo "listed: $(ls 2>&1)"
touch x; mkdir x; cd ../..; mkdir a/c; cd a/c; mv ../../a ../../z; touch here; cd ../..; ls -R
