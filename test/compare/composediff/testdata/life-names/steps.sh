member() { compose -p life-member -f member.yaml "$@"; }
# resolves NAME [SERVER] queries without the search list, as nginx's resolver does.
resolves() { execute proxy "timeout 10 nslookup -type=a $1. ${2:-} | grep -q ^Name: && echo found || echo not found"; }

step 'first up' up
execute db true
report "db: $(reply_to proxy db)"
report "db without the search list: $(resolves db)"
report "db at 127.0.0.11: $(resolves db 127.0.0.11)"
step join member up -d
report "member to owner: $(project=life-member reply_to app proxy)"
report "owner to member: $(reply_to proxy app)"
report "db for the member: $(project=life-member reply_to app db)"
report "db for the owner: $(reply_to proxy db)"

# Unlike life-shared, the next network's name sorts before life-names_default.
member down
compose down
export NETWORK=life-a
up
step 'join a network that sorts first' member up -d
project=life-member execute db true
report "db for the owner: $(reply_to proxy db)"
step "owner's down" compose down
report "db for the member: $(project=life-member reply_to app db)"
member down
