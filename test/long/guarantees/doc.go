// Package guarantees checks the first five promises of docs/operate/guarantees.md on real nodes, for every possible
// pair of a feature and an event. Each event runs undisturbed and interrupted, on three cluster shapes. Meanwhile,
// clients write to each server and to Redis, request a site, and use the ordinary apps of package apps.
//
// A new feature or event is one row in tables.go, and a unit test fails if no shape covers a possible pair.
// checker.go has the checks.
//
//	sudo make guarantees SEED=7 FOCUS=mesh/clone     # SHAPE/EVENT
//	sudo make guarantees PROGRAMS_DIR=bin/previous   # another version's programs
//
// The seed selects the order, the victims and the interruption points, but real nodes do not repeat their timing.
// After a failure, the suite saves the nodes' logs in .cache/results/guarantees, and continues on a new cluster.
package guarantees
