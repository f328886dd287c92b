//go:build integration && long

package storage_test

import (
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The volume is on the worker m2, and its standby copy on the server m1. No scheduled copy is due after the first, so
// only the last copy can have the write.
func TestAFailoverAfterPlannedWorkLosesNoWrite(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(server volumeHost, worker *lab.Host){
		"down":          func(_ volumeHost, worker *lab.Host) { worker.Down("--grace=1s") },
		"host shutdown": func(_ volumeHost, worker *lab.Host) { worker.Down("--host-shutdown") },
		"drain": func(server volumeHost, worker *lab.Host) {
			server.Troupe("drain", worker.Name, "--ignore-daemonsets")
			worker.Down()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := e2e.NewDetectingCluster(t, "silence: 8s, lease: 15s")
			c.Start(1, 1)
			s := volumeHost{c.Hosts[0], t}
			s.LoadImages("busybox")
			s.Troupe("cordon", "m1")
			s.apply(claim(keeperClaim, "32Mi"))
			s.Troupe("annotate", "pvc", keeperClaim, "troupe.sh/failover-after=1s", "troupe.sh/copy-schedule=@every 24h")
			s.apply(keeperStatefulSet(1))
			e2e.WaitReady(t, s.Host, "keeper", 1)
			s.Troupe("uncordon", "m1")
			s.waitOutput("FailoverActive", "events")
			s.waitVolume(keeperClaim, "is copied to m1", func(v listedVolume) bool { return v.CopyOn == "m1" && !v.Copied.IsZero() })
			s.waitPodOutput("last", "keeper-0", "echo last >/data/file && sync /data/file && cat /data/file")

			stop(s, c.Hosts[1])
			s.waitOutput("m1", "get", "pod", "keeper-0", "-o", "jsonpath={.spec.nodeName}")
			s.waitPodOutput("last", "keeper-0", "cat /data/file")
		})
	}
}
