package reasons_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/podrestart"
)

// The container has restarted three times, and the first restarts were requested.
func TestRequestedRestartsAreNoProblem(t *testing.T) {
	for requested, want := range map[int32]string{0: "ERROR ContainerRestarted", 1: "WARNING ContainerRestarted", 3: "OK OK"} {
		p := podRunningFor(0)
		p.UID = "u1"
		c := &p.Status.ContainerStatuses[0]
		c.ContainerID = "current"
		c.RestartCount = 3
		c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 143, StartedAt: minutesAgo(1), FinishedAt: minutesAgo(0)}
		record := podrestart.Record{UID: p.UID, Containers: map[string]podrestart.Request{"c": {RestartCount: requested, Total: requested}}}
		p.Annotations = map[string]string{podrestart.Annotation: record.Annotation()}
		expectVerdict(t, want, nil, p)
	}
}
