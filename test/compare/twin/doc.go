// Package twin runs the same cases on a Troupe node and on a real Kubernetes node, and fails on a difference that is
// not listed with a reason. All cases of a run share one pair of nodes.
//
//	sudo make twin RUN=TestExitCode
//	go test -tags integration,long -exec "$PWD/test/isolate" -parallel 20 ./test/compare/twin -run TestExitCode -v
//
// The second command builds nothing in bin, and prints every observation. After a failure, the nodes' logs are in
// .cache/results/twin.
//
// # Written cases
//
// A case is a test that passes a function to compare, or to compareAlone if it changes the node. The function runs
// once for each side, concurrently and in a new namespace, and records observations:
//
//	func TestExitCode(t *testing.T) {
//		compare(t, func(s *side) {
//			s.createPod("app", `{restartPolicy: Never, containers: [{name: c, image: $IMAGE, command: [sh, -c, exit 3]}]}`)
//			pod := s.awaitPhase("app", corev1.PodFailed)
//			s.observe("exit code", containerStatus(pod, "c").State.Terminated.ExitCode)
//		})
//	}
//
// An error or a timeout on either side fails the case, and so does a case without observations. side_test.go and
// sidepods_test.go have the operations. The images busybox:1.28, debian:stable and troupe-test:1 are loaded. Both
// nodes have a short restart back-off. Kubernetes has no cluster DNS and no StorageClass.
//
// The Kubernetes node runs 1.34 with the host's containerd, so the sources in go.mod overrule it. For such a value, or
// for a deliberate difference, call observeListed with the value that Troupe must have and the reason.
//
// # Seeds
//
// For each seed, TestSeeds creates the same pod on both nodes, applies random operations to it
// (seedoperations_test.go), and deletes it in a random phase (seedlifecycle_test.go). After each step, it waits until
// Kubernetes shows the step's effect, and then until Troupe has the same status, events and logs, and its containers
// see the same files, limits and five environment variables. seedlisted_test.go lists the accepted differences.
//
// Events here are the starts, hooks and signals that containers record, and not Event objects, which kubelet drops
// freely. To compare their order without timing, the test holds a container in an event and compares the others.
//
//	sudo make twin RUN=TestSeeds SEEDS=50 FROM=1000
//	sudo make twin SEED=1007
//
// A failed seed prints its trace. DIFFERENT marks a difference between the nodes. UNEXPECTED means that the generator
// has predicted Kubernetes wrongly. A seed repeats its operations, but not the agent restarts that other seeds caused.
package twin
