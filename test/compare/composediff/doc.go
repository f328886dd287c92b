// Package composediff compares "troupe compose" with Docker Compose.
//
// Each directory in testdata is a Compose project. Its steps.sh starts the project and prints what the containers and
// the host observe, with the functions of "observe" and life.sh. Its docker.txt is that output under Docker Compose.
//
// "make compose" checks that Troupe prints the same. "make kernel PART=compose" checks that Docker still does, and
// prints the differences as a patch. To record a new case, give it an empty docker.txt and apply that patch:
//
//	patch -p0 <bin/kernel/compose.log
//
// Both commands take FOCUS=pattern to select projects. Never edit a docker.txt.
//
// # Known differences
//
// A project's differences.txt lists the lines that Troupe prints differently, in paragraphs:
//
//	fault: A crash discards the container's files.
//	- crash: app's /tmp: kept
//	+ crash: app's /tmp: empty
//
// A "fault" is to be fixed, and "design" marks a deliberate, documented difference. Each "-" line occurs once in
// docker.txt, and Troupe must print the "+" line in its place. A fix therefore fails the suite until its lines are removed.
package composediff
