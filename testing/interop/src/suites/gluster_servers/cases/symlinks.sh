# Valid, dangling, circular and long symbolic links.
ln -s target link; cat link; echo text > target; cat link; readlink link; stat -c '%F %s %a' link
ln -s loop loop; cat loop; ln -s b a; ln -s a b; cat a; ln -s . here; ls here/here/here/link
ln -s "$(printf 'x%.0s' $(seq 4000))" long; readlink long | wc -c; ln -s '' none; ln -s x link
mkdir d; ln -s d dirlink; touch dirlink/inside; ls d dirlink/; rmdir dirlink; rm dirlink; ls
chown -h 1000:1000 link; stat -c '%u %g' link target; touch -h -d @5 link; stat -c '%n %Y' link
ln -s "$(printf 'a/%.0s' $(seq 3000))" toolong; ls | wc -l
