//go:build integration && long

// Package registries_test pulls images from Debian's docker-registry, as a public registry, a private one and a
// pull-through cache. It fails if Troupe fetches more bytes or has more connections open than the CRI plugin of the
// installed containerd, and prints both figures. CRI's peak varies between runs, so its default limit of three
// downloads per pull always passes. The suite also checks that other credentials prove their access to each layer,
// and that a pull survives a reset, a crash and garbage collection.
//
//	sudo make registries RUN=Together PROGRAMS_DIR=bin/previous
//	sudo make registries TESTFLAGS=-skip=LargeImage    # that test needs 12 GiB in /var/tmp
package registries_test
