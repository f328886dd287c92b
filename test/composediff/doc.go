// Package composediff compares "troupe compose" with Docker Compose.
//
// Each directory in testdata is a Compose project. Its steps.sh starts the project and prints what the containers and
// the host observe, with the functions of the script "observe". Its docker.txt is that output under Docker Compose.
//
// "make compose" checks that Troupe prints the same. "make kernel PART=compose" checks that Docker still does, and
// prints the differences as a patch. To record a new case, give it an empty docker.txt and apply that patch:
//
//	patch -p0 <bin/kernel/compose.log
package composediff
