//go:build integration

// Package faults_test tests what nodes do when their processes, network, power or files fail.
// Acknowledged writes must be present afterwards, unless a node refused to start and the test
// ran the command that it advised; and there must never be a second cluster.
//
// "make e2e" runs the most important cases, and "make faults" runs all of them.
package faults_test
