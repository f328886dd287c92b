//go:build integration

package faults_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const workload = `
{apiVersion: v1, kind: Secret, metadata: {name: password}, stringData: {word: sesame}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: canary}
spec:
  selector: {matchLabels: {app: canary}}
  template:
    metadata: {labels: {app: canary}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: c, image: busybox, imagePullPolicy: Never, command: [sh, -c, "echo started; exec sleep 86400"]}]
`

// node is a host whose data directory is on a disk of its own.
type node struct {
	*lab.Host
	disk   *lab.Disk
	client *kubernetes.Clientset
	server bool
	stale  string // an older copy of its data directory
}

// system is a single node or a cluster, with a pod on each node and the writes that it has acknowledged.
type system struct {
	t        *testing.T
	cluster  *lab.Cluster // nil for a single node
	nodes    []*node
	snapshot string // a file from "troupe snapshot save"
	uid      string // of the kube-system namespace

	mu      sync.Mutex
	written int
	acked   map[string]bool
}

// start brings up a cluster, or a single node if servers is 0.
func start(t *testing.T, servers, workers int) *system {
	s := &system{t: t, acked: map[string]bool{}, snapshot: filepath.Join(t.TempDir(), "saved.snapshot")}
	if servers > 0 {
		s.cluster = lab.NewCluster(t)
		s.cluster.Settings = lab.SlowFailureDetection
		s.cluster.Containerd = nil // a host that reboots runs its own
	}
	first := s.add(true) // a server
	first.TroupeIn(workload, "apply", "-f", "-")
	s.uid = first.Troupe("get", "namespace", "kube-system", "-o", "jsonpath={.metadata.uid}")
	e2e.WaitReady(t, first.Host, "canary", 1)
	first.Kill()
	first.Troupe("recover") // which leaves a Raft snapshot to damage
	first.Up()
	first.Troupe("snapshot", "save", s.snapshot)
	s.copyData(first)
	for i := 1; i < servers+workers; i++ {
		s.add(i < servers)
	}
	for _, n := range s.nodes[1:] { // only now, because freezing one of two servers would cost the quorum
		s.copyData(n)
	}
	s.verify("the start")
	return s
}

func (s *system) add(server bool) *node {
	n := &node{disk: lab.NewDisk(s.t), server: server, stale: filepath.Join(s.t.TempDir(), "data")}
	if s.cluster == nil {
		n.Host = e2e.NewHost(s.t, lab.Options{})
	} else {
		n.Host = s.cluster.Host(fmt.Sprint("m", len(s.nodes)+1))
		s.cluster.Hosts = append(s.cluster.Hosts, n.Host)
	}
	n.Data = filepath.Join(n.disk.Dir, "data")
	n.Options.DataDir, n.client = n.Data, n.Client()
	var join []string
	if len(s.nodes) > 0 {
		role := map[bool]string{true: "server", false: "node"}[server]
		join = []string{"--join", s.nodes[0].JoinToken(role)}
	}
	if out, stderr, code := n.TryUp(join...); code != 0 {
		s.t.Fatalf("%s does not start: %s%s", n.Name, out, stderr)
	}
	n.LoadImages("busybox")
	s.nodes = append(s.nodes, n)
	return n
}

func (s *system) servers() []*node {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool { return !n.server })
}

// copyData renews a node's stale copy. The agent is frozen meanwhile, as for a file system snapshot.
func (s *system) copyData(n *node) {
	s.t.Helper()
	must.Succeed(s.t, os.RemoveAll(n.stale))
	must.Succeed(s.t, os.Mkdir(n.stale, 0o700))
	n.Freeze()
	defer n.Thaw()
	for _, name := range stateEntries(s.t, n.Data) {
		copyTree(s.t, filepath.Join(n.Data, name), filepath.Join(n.stale, name))
	}
}

func copyTree(t *testing.T, from, to string) {
	t.Helper()
	if out, err := exec.Command("cp", "-a", "--sparse=always", from, to).CombinedOutput(); err != nil {
		t.Fatalf("copy %s: %v: %s", from, err, out)
	}
}

// write creates an object through a server, and remembers it if that is acknowledged.
func (s *system) write(ctx context.Context, n *node) error {
	s.mu.Lock()
	s.written++
	name := fmt.Sprint("write-", s.written)
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err := n.client.CoreV1().ConfigMaps("default").Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.acked[name] = true
	}
	return err
}

// whileWriting runs f while a client writes through each server.
func (s *system) whileWriting(every time.Duration, f func()) {
	const most = 100 // acknowledged writes per server
	ctx, cancel := context.WithCancel(s.t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer cancel()
	for _, n := range s.servers() {
		writers.Go(func() {
			for done := 0; done < most; {
				if s.write(ctx, n) == nil {
					done++
				}
				select {
				case <-time.After(every):
				case <-ctx.Done():
					return
				}
			}
		})
	}
	f()
}

// missing lists the acknowledged writes that a server does not show.
func (s *system) missing(n *node) (names []string) {
	s.t.Helper()
	var list *corev1.ConfigMapList
	lab.Eventually(s.t, e2e.Timeout, n.Name+" lists objects", func() (err error) {
		list, err = n.client.CoreV1().ConfigMaps("default").List(e2e.RequestContext(s.t), metav1.ListOptions{})
		return err
	})
	lost := maps.Clone(s.acked)
	for _, m := range list.Items {
		delete(lost, m.Name)
	}
	return slices.Sorted(maps.Keys(lost))
}

// verify waits until the system is healthy, and checks the invariants.
func (s *system) verify(after string) {
	s.t.Helper()
	servers := s.servers()
	if s.cluster != nil {
		lab.Eventually(s.t, e2e.Timeout, "all servers vote after "+after, func() error { return s.cluster.Voters(servers[0].Host, len(servers)) })
	}
	for _, n := range servers { // in a second cluster, the other servers would miss this write
		lab.Eventually(s.t, e2e.Timeout, n.Name+" accepts a write after "+after, func() error { return s.write(s.t.Context(), n) })
	}
	for _, n := range servers {
		if lost := s.missing(n); len(lost) > 0 {
			s.t.Fatalf("after %s, %s lacks %d acknowledged writes: %v", after, n.Name, len(lost), lost)
		}
		lab.Eventually(s.t, e2e.Timeout, n.Name+" is in the original cluster and decrypts Secrets after "+after, func() error {
			system, err := n.client.CoreV1().Namespaces().Get(e2e.RequestContext(s.t), "kube-system", metav1.GetOptions{})
			if err == nil && string(system.UID) != s.uid {
				s.t.Fatalf("after %s, %s serves another cluster", after, n.Name)
			}
			if err == nil {
				_, err = n.client.CoreV1().Secrets("default").Get(e2e.RequestContext(s.t), "password", metav1.GetOptions{})
			}
			return err
		})
	}
	e2e.WaitReady(s.t, servers[0].Host, "canary", len(s.nodes))
}

// containers returns the process IDs of the running containers of each node, once each has its pod's.
func (s *system) containers() map[*node]map[string]int {
	s.t.Helper()
	all := map[*node]map[string]int{}
	for _, n := range s.nodes {
		lab.Eventually(s.t, e2e.Timeout, n.Name+" runs one container", func() error {
			if all[n] = e2e.Tasks(n.Host); len(all[n]) != 1 {
				return fmt.Errorf("it runs %v", all[n])
			}
			return nil
		})
	}
	return all
}

// awaitCurrentPod waits until the only node runs the pod that its state lists. A restored snapshot can have an earlier one.
func (s *system) awaitCurrentPod(n *node) {
	s.t.Helper()
	lab.Eventually(s.t, e2e.Timeout, n.Name+" runs the pod of its restored state", func() error {
		pods, err := n.client.CoreV1().Pods("default").List(e2e.RequestContext(s.t), metav1.ListOptions{})
		if err != nil {
			return err
		}
		running := slices.Collect(maps.Keys(e2e.Tasks(n.Host)))
		if len(pods.Items) != 1 || len(running) != 1 || !strings.HasPrefix(running[0], string(pods.Items[0].UID)) {
			return fmt.Errorf("it lists %d pods, and runs %v", len(pods.Items), running)
		}
		return nil
	})
}

// awaitRestart gives a container that may be restarting its minimum grace period, so that the
// restart is not attributed to the next case.
func (n *node) awaitRestart(before map[string]int) {
	for deadline := time.Now().Add(6 * time.Second); time.Now().Before(deadline) && maps.Equal(e2e.Tasks(n.Host), before); {
		time.Sleep(250 * time.Millisecond)
	}
}

// checkContainers fails if a node other than the exempt ones has restarted its container.
func (s *system) checkContainers(after string, before map[*node]map[string]int, exempt ...*node) {
	s.t.Helper()
	for n, now := range s.containers() {
		if !slices.Contains(exempt, n) && !maps.Equal(now, before[n]) {
			s.t.Errorf("after %s, %s runs the containers %v instead of %v", after, n.Name, now, before[n])
		}
	}
}
