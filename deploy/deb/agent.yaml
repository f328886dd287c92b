# Configuration of this node's agent. Every key has a default.
#   troupe config schema            list the keys with their descriptions
#   troupe config check FILE        validate a file
#   systemctl reload troupe         apply the keys that need no restart
#
# For a multi-node cluster (see /usr/share/doc/troupe/docs/high-availability.md):
#cluster: main
#consul: 10.0.0.9:8500
