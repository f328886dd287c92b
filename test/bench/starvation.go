package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	busyProcesses = 100
	starveFor     = time.Minute
)

// Each node runs one pod with four busy loops, which asks for half a core and has no limit.
const busyPods = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: busy}
spec:
  selector: {matchLabels: {app: busy}}
  template:
    metadata: {labels: {app: busy}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: c
        image: troupe-test
        imagePullPolicy: IfNotPresent
        command: [sh, -c, "for i in 1 2 3 4; do timeout 180 sh -c 'while :; do :; done' & done; sleep 600"]
        resources: {requests: {cpu: 500m}}
`

// starved is what happened to a cluster on a busy host.
type starved struct {
	elections int
	lostNodes int // nodes whose Ready condition changed
	writes    []time.Duration
}

// starvation runs three servers and a worker node beside busy pods and host processes. The
// baseline is the same cluster with agents that have the priority of those processes.
func starvation(b *bench) {
	ours := starve(b)
	// An agent keeps any priority but the default. Agents and busy processes inherit this one.
	must.Succeed(b, renice(1))
	defer func() { must.Succeed(b, renice(0)) }()
	plain := starve(b)
	what := fmt.Sprintf("%d busy processes and 4 busy pods for %s: ", busyProcesses, starveFor)
	count := func(name string, ours, plain int) {
		b.add(figure{what: what + name, ours: strconv.Itoa(ours), baseline: "without priority " + strconv.Itoa(plain), limit: "0", missed: ours > 0})
	}
	count("elections", ours.elections, plain.elections)
	count("nodes marked unreachable", ours.lostNodes, plain.lostNodes)
	for _, p := range []int{50, 99} {
		took, beside := percentile(ours.writes, p), percentile(plain.writes, p)
		b.add(figure{
			what: fmt.Sprintf("%sa write, p%d", what, p), ours: round(took),
			baseline: "without priority " + round(beside), ratio: fmt.Sprintf("%.2f", float64(took)/float64(beside)),
		})
	}
}

// starve measures one cluster, and removes it.
func starve(parent *bench) (s starved) {
	if !lab.Outside(os.Stderr, func(t lab.TB) {
		b := &bench{TB: t}
		c := lab.NewClusterWithoutConsul(b)
		c.Start(3, 1)
		for _, h := range c.Hosts {
			h.LoadImages("troupe-test")
		}
		server := c.Hosts[0]
		client := server.Client()
		term, since := raftTerm(b, client), readySince(b, client)
		server.TroupeIn(busyPods, "apply", "-f", "-")
		server.Troupe("rollout", "status", "daemonset", "busy", "--timeout=2m")
		stop := keepBusy(b)
		defer stop()
		for end := time.Now().Add(starveFor); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
			began := time.Now()
			lab.Eventually(b, waitTimeout, "a write succeeds", func() error {
				_, err := client.CoreV1().ConfigMaps("default").Create(context.Background(),
					&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{GenerateName: "write-"}}, metav1.CreateOptions{})
				return err
			})
			s.writes = append(s.writes, time.Since(began))
		}
		stop()
		s.elections = raftTerm(b, client) - term
		for name, now := range readySince(b, client) {
			if !now.Equal(since[name]) {
				s.lostNodes++
			}
		}
	}) {
		parent.Fatalf("the cluster under load could not be measured")
	}
	return s
}

// keepBusy starts the busy processes. They also end with the benchmark's process.
func keepBusy(b *bench) (stop func()) {
	var running []*exec.Cmd
	stop = func() {
		for _, c := range running {
			_ = c.Process.Kill()
		}
		for _, c := range running {
			_ = c.Wait()
		}
		running = nil
	}
	b.Cleanup(stop)
	for range busyProcesses {
		c := exec.Command("sh", "-c", "while kill -0 $PPID; do :; done")
		must.Succeed(b, c.Start())
		running = append(running, c)
	}
	return stop
}

// renice sets the priority of this process, and so of the processes that it starts.
func renice(nice int) error {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return err
	}
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		if err := unix.Setpriority(unix.PRIO_PROCESS, id, nice); err != nil && err != unix.ESRCH {
			return err
		}
	}
	return nil
}

var termMetric = regexp.MustCompile(`(?m)^troupe_journal_term\S* (\d+)$`)

// raftTerm grows by one with each election.
func raftTerm(b *bench, client *kubernetes.Clientset) int {
	metrics, err := client.RESTClient().Get().AbsPath("/metrics").DoRaw(context.Background())
	must.Succeed(b, err)
	found := termMetric.FindSubmatch(metrics)
	if found == nil {
		b.Fatalf("/metrics has no troupe_journal_term")
	}
	term, err := strconv.Atoi(string(found[1]))
	must.Succeed(b, err)
	return term
}

// readySince returns when each node's Ready condition last changed.
func readySince(b *bench, client *kubernetes.Clientset) map[string]time.Time {
	nodes, err := client.CoreV1().Nodes().List(context.Background(), metav1.ListOptions{})
	must.Succeed(b, err)
	since := map[string]time.Time{}
	for _, n := range nodes.Items {
		for _, c := range n.Status.Conditions {
			if c.Type == corev1.NodeReady {
				since[n.Name] = c.LastTransitionTime.Time
			}
		}
	}
	return since
}
