install -d -o 1234 -g 1235 -m 750 inbox
up
echo 'from the host' >inbox/in
echo 'second version' >app.conf
inside app 'stat -c "%n %u:%g %a" /inbox /seeded; ls -A /seeded; cat /inbox/in /etc/app.conf; echo from the container >/seeded/out'
cat created/below/out
