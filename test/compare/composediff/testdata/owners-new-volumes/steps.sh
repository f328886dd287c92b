up
inside app 'find /seeded /private /absent | sort | xargs stat -c "%n %u:%g %A"; cat /seeded/link'
