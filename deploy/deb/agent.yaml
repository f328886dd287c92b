# Settings of this machine's agent, all of which have defaults. What there is:
#   troupe config schema            the keys, with what they are for
#   troupe config check FILE        is a file right?
#   systemctl reload troupe         take over what can be changed while it runs
#
# A machine of a cluster (docs: /usr/share/doc/troupe/docs/high-availability.md):
#cluster: main
#consul: 10.0.0.9:8500
