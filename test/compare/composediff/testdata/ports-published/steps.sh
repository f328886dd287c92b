up
request app app app:18001
published 18001 18002 18003 18004 18005
compose down
published 18001
