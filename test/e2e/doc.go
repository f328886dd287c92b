// Package e2e has the helpers of the end-to-end tests, which run real agents and
// real containers through the CLI and the API. The tests are in the directories
// below, one package per subject. They need root, the build tag "integration",
// test/isolate, and the programs and images that "make e2e" builds. "make test" runs
// the tests that core.txt lists, and the gate adds those of quick.txt.
//
// A test that neither stops a process nor changes node-wide state takes a namespace
// on its package's shared node ([Shared]). Other tests start a node ([Start]) or a
// cluster ([StartCluster]) of their own. All of these detect a failed node only
// after two minutes, so a busy host cannot cause an eviction. Tests of failure
// detection set their own timeouts ([NewDetectingCluster]).
package e2e
