package hangs

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab/apps"
)

var resourceRows = []row{
	{
		name:    "memory",
		fault:   "A node runs out of memory, most of which a crashing pod holds in an `emptyDir`",
		outcome: "That pod is evicted, although none of its containers runs. The other pods stay.",
		nodes:   oneAndThree, setup: setup{smallMemory: true}, run: memoryRunsOut,
	},
	{
		name:    "run-directory",
		fault:   "Another program fills a node's `/run`",
		outcome: "`troupe why` reports `TestContainerFailed`, and the node is tainted unless it is the only one. Running containers stay.",
		nodes:   oneAndThree, setup: setup{runTmpfs: true}, run: runDirectoryFills,
		harm: []apps.Harm{apps.DelayedJobs},
	},
	{
		name:    "growing-volume",
		fault:   "A Compose volume keeps growing until its node has disk pressure",
		outcome: "No pod is evicted, because that would not help. `troupe why` names the volume.",
		nodes:   oneAndThree, setup: setup{ownDisk: true}, run: volumeKeepsGrowing,
	},
}

// podMemory is the capacity of a node with setup.smallMemory. Pressure begins 100 MiB below it.
const podMemory = 700 << 20

func memoryRunsOut(s *scenario) {
	s.runPod(app{
		name: "cache", script: "until [ -e /tmp/grow ]; do sleep 1; done; dd if=/dev/zero bs=170M count=1 | sleep 9999",
		container: []string{"resources: {requests: {memory: 200Mi}}"},
	})
	s.protect("cache", 1)
	s.createPod(app{
		name: "holder", script: "fallocate -l 410M /data/file; exit 1",
		spec: []string{"volumes: [{name: data, emptyDir: {medium: Memory}}]"}, container: []string{mountData},
	})
	s.awaitPod("holder", "keeps crashing", func(p *corev1.Pod) bool { return restarts(p) >= 3 })
	s.checkNoEvent("Evicted")
	s.troupe("exec", "cache", "--", "touch", "/tmp/grow")
	s.awaitEvent("holder", "Evicted")
	s.hold(aftermath)
	s.awaitTaints()
}

func runDirectoryFills(s *scenario) {
	s.taintExpected = len(s.nodes) > 1
	s.victim.FillRunDir()
	s.createPod(app{name: "new"})
	for began := time.Now(); time.Since(began) < beyondEscalation; time.Sleep(200 * time.Millisecond) {
		s.victim.FillRunDir() // takes what exited containers have freed
	}
	s.awaitWhy("node "+s.victim.Name, "TestContainerFailed")
	if s.taintExpected {
		s.awaitTaints("troupe.sh/test-container-failed")
	}
	s.victim.FreeRunDir()
	s.awaitTaints()
	s.awaitReady("new", 1)
}

const bulkProject = `name: bulk
services:
  app: {image: "busybox:1.28", restart: always, stop_grace_period: 1s, command: [sleep, "9999"], volumes: ["dumps:/data"]}
volumes: {dumps: {}}
`

// volumeKeepsGrowing fills the disk from 85% to 96%. Pressure begins at 90%. The ordinary Compose service holds 3%
// in its container, so evicting it would end the pressure for a moment.
func volumeKeepsGrowing(s *scenario) {
	file := filepath.Join(s.t.TempDir(), "compose.yaml")
	must.Succeed(s.t, os.WriteFile(file, []byte(bulkProject), 0o644))
	uncordon := s.cordon(s.nodes[:len(s.nodes)-1]...)
	s.troupe("compose", "-f", file, "up", "--wait")
	uncordon()
	run := func(namespace, deployment, format string, args ...any) {
		s.troupe("exec", "-n", namespace, "deployment/"+deployment, "--", "sh", "-ec", fmt.Sprintf(format, args...))
	}
	var disk unix.Statfs_t
	must.Succeed(s.t, unix.Statfs(s.disk.Dir, &disk))
	percent, free := int64(disk.Blocks)*disk.Bsize/100, int64(disk.Bavail)*disk.Bsize
	run(apps.Project, apps.Project, "fallocate -l %d /tmp/cache", 3*percent)
	s.hold(aftermath)
	run("bulk", "app", "fallocate -l %d /data/first", free-18*percent)
	run("bulk", "app", "for i in $(seq 88); do fallocate -l %d /data/$i; sleep 1; done", percent/8)
	s.awaitTaints(corev1.TaintNodeDiskPressure)
	s.awaitOutput("why node "+s.victim.Name, "dumps")
	s.hold(aftermath)
	run("bulk", "app", "rm /data/*")
	s.awaitTaints()
}
