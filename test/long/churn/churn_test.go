//go:build integration && long

package churn_test

import (
	"flag"
	"os"
	"path/filepath"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

var (
	pods = flag.Int("pods", 20_000, "number of pods to run")
	// The agent keeps command results and past usage for ten minutes, so a busy node's memory depends on its speed.
	idle = flag.Duration("idle", 11*time.Minute, "how long the node is idle before the two samples that are compared")
)

// settings lower the size limits, so that the node reaches them early in the first half.
const settings = lab.SlowElections + `
historySize: 1
deletedLogs: {maxSize: 1}
`

const roundsPerHalf = 10

// node is the single-node cluster under test.
type node struct {
	*lab.Host
	t   *testing.T
	api *kubernetes.Clientset
}

func TestShortPodsLeaveNothingBehind(t *testing.T) {
	n := startNode(t)
	w := startWorkload(n)
	daemons := n.daemons()

	firstHalf := n.runHalf(w, *pods/2, "middle")
	secondHalf := n.runHalf(w, *pods, "end")

	n.checkNoRestart(daemons)
	checkLevel(t, firstHalf, secondHalf[len(secondHalf)-1])
}

func startNode(t *testing.T) *node {
	must.Succeed(t, os.MkdirAll(harness.LogDir(t, "churn"), 0o755))
	h := lab.Start(t, lab.Options{Programs: harness.Programs(t), Settings: settings})
	h.LoadImages("busybox")
	config := h.Config()
	config.ContentType = runtime.ContentTypeProtobuf
	api, err := kubernetes.NewForConfig(config)
	must.Succeed(t, err)
	return &node{Host: h, t: t, api: api}
}

// runHalf runs pods until their total is reached. It returns a sample for each round, and a last one of the idle node.
func (n *node) runHalf(w *workload, total int, name string) (samples []sample) {
	measure := func() {
		s := n.measure()
		s[recentEvents] = w.recentEvents()
		n.t.Logf("sample after %d pods:\n%s", w.started, s)
		samples = append(samples, s)
	}
	for rounds := roundsPerHalf; rounds > 0; rounds-- {
		w.run((total - w.started) / rounds)
		w.deleteEvents()
		measure()
	}
	n.t.Logf("%s: the node is idle for %s", name, *idle)
	time.Sleep(*idle)
	measure()
	for _, kind := range []string{"heap", "goroutine"} {
		file := filepath.Join(harness.LogDir(n.t, "churn"), name+"-"+kind+".pprof")
		n.report(os.WriteFile(file, []byte(n.get("/debug/pprof/"+kind)), 0o644))
	}
	return samples
}

// report fails the test without stopping it, so that one error does not cost the samples of a run of hours.
func (n *node) report(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Error(err)
	}
}

// checkNoRestart fails if a daemon was replaced, which would hide its leaks.
func (n *node) checkNoRestart(before []daemon) {
	for i, now := range n.daemons() {
		if now != before[i] {
			n.t.Errorf("%s was process %d, and is process %d", now.name, before[i].pid, now.pid)
		}
	}
}
