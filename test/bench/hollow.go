package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net/rpc"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/hollow"
)

var hollowSizes = flag.String("hollow-nodes", "200,600", "ascending cluster sizes for the benchmark \"hollow nodes\"")

const (
	// hollowCommand is the argument with which this program runs the hollow nodes.
	hollowCommand = "run-hollow-nodes"

	hollowIdle      = 10 * time.Second
	endpointChanges = 9
	hollowPoll      = 250 * time.Millisecond
)

// pipes are a process's standard input and output as one connection.
type pipes struct {
	io.Reader
	io.WriteCloser
}

// runHollowNodes is the main function of the process that [hollowNodes] starts.
func runHollowNodes() {
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if err := hollow.Serve(pipes{os.Stdin, os.Stdout}, log); err != nil {
		log.Error("cannot serve the benchmark", "error", err)
		os.Exit(1)
	}
}

// hollowCluster is three real servers and a process with hollow nodes.
type hollowCluster struct {
	*lab.Cluster
	b      *bench
	host   *lab.Host // of the hollow nodes
	dir    string    // of their files
	fleet  *rpc.Client
	leader *lab.Host
	client *kubernetes.Clientset // of a server that is not the leader

	nodes   int
	serving bool                     // whether the pod "endpoint" matches its Service
	first   map[string]time.Duration // each cost per node at the first size
}

// hollowNodes grows a cluster of live nodes in steps, with one pod per node. A cost per node
// should not grow with the cluster.
func hollowNodes(b *bench) {
	var sizes []int
	for text := range strings.SplitSeq(*hollowSizes, ",") {
		n, err := strconv.Atoi(text)
		outOfOrder := len(sizes) > 0 && n <= sizes[len(sizes)-1]
		if err != nil || n < 1 || outOfOrder {
			b.Fatalf("-hollow-nodes %s: expected ascending positive numbers, such as 200,600", *hollowSizes)
		}
		sizes = append(sizes, n)
	}
	c := startHollowCluster(b)
	emptyLeader, emptyFollower := c.idle()
	lastLeader := emptyLeader
	for _, size := range sizes {
		before := c.nodes
		used, took := c.grow(size)
		c.runPods()
		leader, follower := c.idle()
		// The nodes that had joined already sent heartbeats meanwhile.
		background := time.Duration(float64(lastLeader+leader) / 2 * took.Seconds())
		lastLeader = leader
		c.perNode("leader CPU per node that joins", (used-background)/time.Duration(size-before))
		c.perNode("leader CPU per idle node and second", (leader-emptyLeader)/time.Duration(size))
		c.perNode("follower CPU per idle node and second", (follower-emptyFollower)/time.Duration(size))
		c.add(figure{what: "leader's resident memory", ours: fmt.Sprintf("%d MiB", residentOf(b, c.leader.PID(), "VmRSS")>>20)})
		b.profile(c.leader, fmt.Sprintf("hollow-%d-heap", size), "heap?gc=1")()
		c.propagate()
		c.failOver()
	}
}

func startHollowCluster(b *bench) *hollowCluster {
	c := &hollowCluster{Cluster: lab.NewClusterWithoutConsul(b), b: b, first: map[string]time.Duration{}}
	c.Settings = "podCIDR: 10.128.0.0/10\n"
	c.Start(3, 0)
	c.host = lab.NewHost(b, lab.Options{Switch: c.Net})
	c.host.Exec("ip", "route", "add", "local", hollow.Addresses.String(), "dev", "lo")
	for _, h := range c.Hosts {
		h.Exec("ip", "route", "add", hollow.Addresses.String(), "via", c.host.Addr.String())
	}
	c.findLeader(c.Hosts[0])

	self, err := os.Executable()
	must.Succeed(b, err)
	// Real nodes have their own disks, so their flushes do not wait for each other or for Raft's.
	c.dir, err = os.MkdirTemp("/dev/shm", "hollow")
	must.Succeed(b, err)
	b.Cleanup(func() { _ = os.RemoveAll(c.dir) })
	ctx, cancel := context.WithCancel(context.Background())
	b.Cleanup(cancel)
	process := c.host.Command(ctx, "nice", "-n", "-10", self, hollowCommand) // the priority of an agent in a cluster
	process.Env = append(process.Environ(), "GOGC=400")                      // the hollow nodes should take little CPU time from the servers
	in, err := process.StdinPipe()
	must.Succeed(b, err)
	out, err := process.StdoutPipe()
	must.Succeed(b, err)
	log, err := os.Create(filepath.Join(c.host.Dir, "hollow.log"))
	must.Succeed(b, err)
	defer log.Close()
	process.Stderr = log
	must.Succeed(b, process.Start())
	b.Cleanup(func() {
		cancel()
		_ = process.Wait() // it was killed
		if text, err := os.ReadFile(log.Name()); err == nil && b.Failed() {
			b.Logf("end of the hollow nodes' log:\n%s", text[max(0, len(text)-8<<10):])
		}
	})
	c.fleet = rpc.NewClient(pipes{out, in})
	return c
}

func (c *hollowCluster) findLeader(at *lab.Host) {
	c.leader = c.Leader(at)
	config := c.followers()[0].Config()
	config.ContentType = runtime.ContentTypeProtobuf
	var err error
	c.client, err = kubernetes.NewForConfig(config)
	must.Succeed(c.b, err)
}

func (c *hollowCluster) followers() []*lab.Host {
	return slices.DeleteFunc(slices.Clone(c.Hosts), func(h *lab.Host) bool { return h == c.leader })
}

// meter returns a function that reports the CPU time that the agents of hosts have used since.
func (c *hollowCluster) meter(hosts ...*lab.Host) func() time.Duration {
	var pids []int
	for _, h := range hosts {
		pids = append(pids, h.PID())
	}
	return cpuMeter(c.b, pids)
}

func (c *hollowCluster) profile(h *lab.Host, name string) (wait func()) {
	return c.b.profile(h, fmt.Sprintf("hollow-%d-%s", c.nodes, name), "profile?seconds=8")
}

func (c *hollowCluster) add(f figure) {
	f.what = fmt.Sprintf("%d hollow nodes: %s", c.nodes, f.what)
	c.b.add(f)
}

// perNode adds a cost beside the same cost at the first size.
func (c *hollowCluster) perNode(what string, cost time.Duration) {
	f := figure{what: what, ours: cost.Round(time.Microsecond).String()}
	if first, ok := c.first[what]; ok {
		r := float64(cost) / float64(first)
		f.baseline, f.ratio, f.limit, f.missed = "at first "+first.Round(time.Microsecond).String(), fmt.Sprintf("%.2f", r), fmt.Sprintf("≤ %.2f ×", maxGrowth), r > maxGrowth
	} else {
		c.first[what] = cost
	}
	c.add(f)
}

// until is like lab.Eventually, but polls rarely, because a poll costs the servers CPU time.
func (c *hollowCluster) until(what string, f func() error) {
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(hollowPoll) {
		err := f()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			c.b.Fatalf("%d hollow nodes: %s: not within %s: %v", c.nodes, what, waitTimeout, err)
		}
	}
}

// grow adds nodes and waits until each has a lease. It returns the leader's CPU time and the wall time.
func (c *hollowCluster) grow(size int) (cpu, wall time.Duration) {
	server, err := c.client.CoreV1().Nodes().Get(context.Background(), c.leader.Name, metav1.GetOptions{})
	must.Succeed(c.b, err)
	c.nodes = size
	defer c.profile(c.leader, "join")()
	used, from := c.meter(c.leader), time.Now()
	must.Succeed(c.b, c.fleet.Call("Fleet.Grow", hollow.Growth{Nodes: size, Socket: c.leader.Socket, Dir: c.dir, Version: server.Status.NodeInfo.KubeletVersion}, nil))
	c.await("every node has a lease", from, leaseTime)
	return used(), time.Since(from)
}

// runPods scales a Deployment to one pod per node. The first call also creates the Service
// "endpoint" and a pod that can match it.
func (c *hollowCluster) runPods() {
	ctx, deployments := context.Background(), c.client.AppsV1().Deployments("default")
	spec := corev1.PodSpec{NodeSelector: map[string]string{hollow.Label: "true"}, Containers: []corev1.Container{{Name: "c", Image: hollow.Image}}}
	d := deployment("load", int32(c.nodes), spec)
	var err error
	if len(c.first) == 0 {
		c.b.post(c.client, "/api/v1/namespaces/default/services", "metadata: {name: endpoint}\nspec: {selector: {serving: \"true\"}, ports: [{port: 80}]}")
		_, err = c.client.CoreV1().Pods("default").Create(ctx, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "endpoint"}, Spec: spec}, metav1.CreateOptions{})
		must.Succeed(c.b, err)
		_, err = deployments.Create(ctx, d, metav1.CreateOptions{})
	} else {
		_, err = deployments.Update(ctx, d, metav1.UpdateOptions{})
	}
	must.Succeed(c.b, err)
	c.until("all pods are Ready", func() error {
		d, err := deployments.Get(ctx, d.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if int(d.Status.ReadyReplicas) != c.nodes {
			return fmt.Errorf("%d are", d.Status.ReadyReplicas)
		}
		p, err := c.client.CoreV1().Pods("default").Get(ctx, "endpoint", metav1.GetOptions{})
		if err == nil && !ready(p) {
			return errors.New("the pod \"endpoint\" is not")
		}
		return err
	})
}

// idle returns the CPU time per second of the leader and of an average follower.
func (c *hollowCluster) idle() (leader, follower time.Duration) {
	time.Sleep(4 * time.Second) // for the work that the last change has caused
	c.findLeader(c.leader)
	defer c.profile(c.leader, "idle")()
	ofLeader, ofFollowers := c.meter(c.leader), c.meter(c.followers()...)
	time.Sleep(hollowIdle)
	const seconds = hollowIdle / time.Second
	return ofLeader() / seconds, ofFollowers() / seconds / 2
}

func leaseTime(o hollow.Observation) time.Time { return o.Lease }

func rulesTime(o hollow.Observation) time.Time { return o.Rules }

func (c *hollowCluster) reset() { must.Succeed(c.b, c.fleet.Call("Fleet.Reset", struct{}{}, nil)) }

// await waits until every node has seen an event, and returns how long after from each saw it.
func (c *hollowCluster) await(what string, from time.Time, event func(hollow.Observation) time.Time) (took []time.Duration) {
	c.until(what, func() error {
		var all []hollow.Observation
		must.Succeed(c.b, c.fleet.Call("Fleet.Observe", struct{}{}, &all))
		took = nil
		for _, o := range all {
			if at := event(o); !at.IsZero() {
				took = append(took, at.Sub(from))
			}
		}
		if len(took) < c.nodes {
			return fmt.Errorf("only %d of %d", len(took), c.nodes)
		}
		return nil
	})
	return took
}

// toggleEndpoint adds the pod "endpoint" to its Service, or removes it.
func (c *hollowCluster) toggleEndpoint() {
	c.serving = !c.serving
	patch := fmt.Appendf(nil, `{"metadata":{"labels":{"serving":"%t"}}}`, c.serving)
	_, err := c.client.CoreV1().Pods("default").Patch(context.Background(), "endpoint", types.MergePatchType, patch, metav1.PatchOptions{})
	must.Succeed(c.b, err)
}

// propagate measures the time from a request that changes a Service's endpoints until the
// nodes have changed their rules.
func (c *hollowCluster) propagate() {
	var median, last []time.Duration
	for range endpointChanges {
		c.reset()
		from := time.Now()
		c.toggleEndpoint()
		took := c.await("every node has changed its rules", from, rulesTime)
		median, last = append(median, percentile(took, 50)), append(last, slices.Max(took))
	}
	c.add(figure{what: "endpoint change → rules of the last node", ours: formatMedian(last), baseline: "median node " + formatMedian(median)})
}

// failOver kills the leader. The cluster has recovered when the new leader has granted every
// node a lease. The old leader then returns as a follower.
func (c *hollowCluster) failOver() {
	before := c.notReadyEvents()
	old, survivors := c.leader, c.followers()
	used, from := c.meter(survivors...), time.Now()
	old.Kill()
	c.reset()
	defer c.profile(survivors[0], "failover-a")()
	defer c.profile(survivors[1], "failover-b")()
	took := c.await("every node has a new lease", from, leaseTime)
	c.add(figure{what: "leader killed → the last node has a new lease", ours: round(slices.Max(took)), baseline: "median node " + round(percentile(took, 50))})
	c.perNode("CPU of both other servers for that, per node", used()/time.Duration(c.nodes))
	old.Up()
	c.findLeader(survivors[0])
	c.until("all servers vote and all nodes are Ready", func() error { return c.Voters(c.leader, 3) })
	n := c.notReadyEvents()
	c.add(figure{what: "nodes wrongly marked NotReady so far", ours: strconv.Itoa(n), baseline: fmt.Sprintf("%d before the leader was killed", before), limit: "0", missed: n > 0})
}

// notReadyEvents counts the hollow nodes that were ever marked NotReady for lack of heartbeats.
func (c *hollowCluster) notReadyEvents() int {
	events, err := c.client.CoreV1().Events("").List(context.Background(), metav1.ListOptions{FieldSelector: "reason=NodeNotReady,source=node-controller"})
	must.Succeed(c.b, err)
	nodes := map[string]bool{}
	for _, e := range events.Items {
		nodes[e.InvolvedObject.Name] = true
	}
	for _, h := range c.Hosts {
		delete(nodes, h.Name)
	}
	return len(nodes)
}
