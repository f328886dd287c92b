// Cilium, which "make kernel" builds for the part cilium. Its own go.mod selects the libraries.
module github.com/troupe-sh/troupe/test/kernel/cilium

go 1.26.7

require github.com/cilium/cilium v1.20.6
