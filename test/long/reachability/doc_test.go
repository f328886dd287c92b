// Package reachability_test tests each cell of the table in test/lab/reachability with real packets.
// The test process sends and receives them in the network namespaces of a lab's hosts and pods.
package reachability_test
