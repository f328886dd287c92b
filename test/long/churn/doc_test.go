//go:build integration && long

// Package churn_test runs 20,000 short pods on one node, and checks that they leave nothing behind. They include Jobs,
// failing pods, a Service's endpoints and pods with volumes. The suite prints samples of memory, metric series,
// descriptors, mounts, cgroups, and each directory's bytes and inodes. It fails if one grows between the middle and
// the end by more than its tolerance in level_test.go.
//
//	sudo make churn PODS=4000 PROGRAMS_DIR=bin/previous
//	go tool pprof -top -diff_base .cache/results/churn/middle-heap.pprof .cache/results/churn/end-heap.pprof
//
// The suite lowers the size limits of the history and of deleted pods' logs, and deletes Events early. The node is
// idle for 11 minutes before each of the two compared samples, so that its caches expire. With a shorter IDLE or very
// few pods, a cache that is still filling looks like a leak.
package churn_test
