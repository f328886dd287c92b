up
inside first 'echo changed >/seeded/sub/file; rm /seeded/link'
inside second 'stat -c "%u:%g %a" /private; cat /private/sub/file'
compose down
up
inside first 'ls -A /seeded; cat /seeded/sub/file'
compose down --volumes
up
inside first 'ls -A /seeded; cat /seeded/sub/file'
