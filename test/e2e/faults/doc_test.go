//go:build integration

// Package faults_test tests what nodes do when their processes, network, power or files fail.
// Acknowledged writes must be present afterwards, unless a node refused to start and the test
// ran the command that it advised; and there must never be a second cluster.
//
// "make e2e" runs the most important cases, and "make faults" runs all of them.
//
// TestEveryFault runs a single node, a cluster of one server, and a cluster of three servers and a worker, each node
// on a loop file system. It deletes, empties, truncates, flips a bit in and restores an older copy of every file and
// directory in the data directory, except containerd's files and volumes. It also kills, freezes and partitions nodes,
// and cuts their power by shutting the file system down without a flush. After each case, every server must have all
// acknowledged writes, except those that the advice said would be lost, and no other container may have restarted.
//
// TestLinks runs clusters on the slow and distant links of docs/operate/links.md, which [lab.Switch.SetLink] emulates.
//
//	sudo make faults FOCUS='power cut|freeze' SEED=7
//	sudo make faults FOCUS=links/home
package faults_test
