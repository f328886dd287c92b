// Package hangs checks on real nodes that Troupe heals what hangs, escalates what keeps failing, and
// leaves alone what is only slow. Each fault is a row, which is both a test and a line of the
// tables in docs/operate/self-healing.md and test/results/self-healing.md, which "make docs" generates.
//
// Every row runs beside the ordinary apps of package apps, which start on the faulty node, and beside an app with
// a pod on each node. Unless the row declares otherwise, it fails if their clients notice anything, a node is
// tainted, or one of Troupe's processes is replaced. bystanders.go has those checks. A row declares only the
// harm that the fault itself causes.
//
//	sudo make hangs FOCUS='^keeper/3'            # ROW/NODES
//	sudo make hangs PROGRAMS_DIR=bin/previous    # another version's programs, except in the row "actor"
//
// The rows wait for Troupe's real timeouts, so 36 agents run at a time. On a host with little memory, lower that with
// AGENTS=12. Keep the host otherwise idle: Troupe leaves a process alone while it waits for a CPU, so rows fail under
// overload. The suite ends with the time of each recovery. After a failure, the nodes' logs are in .cache/results/hangs.
package hangs
