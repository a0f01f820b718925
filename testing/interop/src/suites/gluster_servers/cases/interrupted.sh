# A process that is killed while writing must leave no lock behind.
(while :; do echo x >> f; done) & writer=$!; sleep 0.3; kill -9 $writer; wait $writer 2>/dev/null; echo y >> f; tail -1 f; mv f g; rm g; ls
