package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	repetitions         = 20 // per measurement
	idleFor             = 60 * time.Second
	clusterPollInterval = 10 * time.Millisecond
)

// machines measures idle traffic, joins, node failures and leader failover on three server nodes and two worker
// nodes.
func machines(b *bench) {
	c := &machineBench{b: b, Cluster: lab.StartCluster(b, 3, 2)}
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	c.idle()
	c.repeat("agent started with a token → its node is Ready", c.join, 0)
	c.repeat("agent of a node killed → NotReady", c.failureDetection, 0)
	c.repeat("machine cut off → its pods replaced and Ready", c.replacement, 8*time.Second)
	c.repeat("leader killed → the next write is acknowledged", c.leaderFailover, 2*time.Second)
}

type machineBench struct {
	*lab.Cluster
	b *bench
	n int
}

// repeat runs f several times, and adds the median and the maximum. The maximum must not exceed limit, unless that
// is 0.
func (c *machineBench) repeat(what string, f func() time.Duration, limit time.Duration) {
	var took []time.Duration
	for range repetitions {
		c.n++
		took = append(took, f())
	}
	c.b.add(figure{what: what + ", p50", ours: formatMedian(took)})
	worst := figure{what: what + ", worst", ours: round(percentile(took, 100))}
	if limit > 0 {
		worst.limit, worst.missed = "≤ "+limit.String(), percentile(took, 100) > limit
	}
	c.b.add(worst)
}

// until polls f, and returns the time at which it succeeds.
func (c *machineBench) until(what string, f func() error) time.Time {
	for late := time.Now().Add(waitTimeout); ; time.Sleep(clusterPollInterval) {
		err := f()
		if err == nil {
			return time.Now()
		}
		if time.Now().After(late) {
			c.b.Fatalf("%s: not within %s: %v", what, waitTimeout, err)
		}
	}
}

// server returns a client for a server other than h.
func (c *machineBench) server(h *lab.Host) *kubernetes.Clientset {
	if c.Hosts[0] == h {
		return c.Hosts[1].Client()
	}
	return c.Hosts[0].Client()
}

// readyIs returns a check that the node's Ready condition has the status want.
func (c *machineBench) readyIs(name string, want corev1.ConditionStatus) func() error {
	client := c.server(nil)
	return func() error {
		n, err := client.CoreV1().Nodes().Get(context.Background(), name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		for _, condition := range n.Status.Conditions {
			if condition.Type == corev1.NodeReady && condition.Status == want {
				return nil
			}
		}
		return fmt.Errorf("conditions %v", n.Status.Conditions)
	}
}

func (c *machineBench) join() time.Duration {
	h := c.Host(fmt.Sprintf("j%d", c.n))
	c.Invite(h, "node")
	from := time.Now()
	up := make(chan bool)
	go func() { up <- lab.Outside(os.Stderr, func(t lab.TB) { h.For(t).Up() }) }()
	took := c.until(h.Name+" is Ready", c.readyIs(h.Name, corev1.ConditionTrue)).Sub(from)
	if !<-up {
		c.b.Fatalf("%s did not come up", h.Name)
	}
	h.Troupe("leave", "--purge", "--data-dir", h.Data, "--run-dir", h.Run)
	return took
}

func (c *machineBench) failureDetection() time.Duration {
	h := c.Hosts[3+c.n%2]
	from := time.Now()
	h.Kill()
	took := c.until(h.Name+" is silent", c.readyIs(h.Name, corev1.ConditionUnknown)).Sub(from)
	h.Up()
	c.until(h.Name+" is Ready", c.readyIs(h.Name, corev1.ConditionTrue))
	return took
}

// replacement disconnects a node with two pods, and returns the time until their replacements are Ready.
func (c *machineBench) replacement() time.Duration {
	h, ctx, client := c.Hosts[3+c.n%2], context.Background(), c.server(nil)
	for _, other := range c.Hosts {
		if other != h {
			c.cordon(client, other.Name, true)
		}
	}
	name, replicas := fmt.Sprintf("r%d", c.n), int32(2)
	labels := map[string]string{"app": name}
	_, err := client.CoreV1().ReplicationControllers("default").Create(ctx, &corev1.ReplicationController{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.ReplicationControllerSpec{Replicas: &replicas, Selector: labels, Template: &corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: serving(),
		}},
	}, metav1.CreateOptions{})
	must.Succeed(c.b, err)
	on := func(want bool) func() error {
		return func() error {
			l, err := client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{LabelSelector: "app=" + name})
			if err != nil {
				return err
			}
			n := 0
			for i := range l.Items {
				if p := &l.Items[i]; ready(p) && (p.Spec.NodeName == h.Name) == want {
					n++
				}
			}
			if n != int(replicas) {
				return fmt.Errorf("%d of %d are ready", n, replicas)
			}
			return nil
		}
	}
	c.until("pods on "+h.Name, on(true))
	for _, other := range c.Hosts {
		if other != h {
			c.cordon(client, other.Name, false)
		}
	}
	from := time.Now()
	c.Net.Cut(h)
	took := c.until("pods elsewhere", on(false)).Sub(from)
	c.Net.Heal()
	c.until(h.Name+" is Ready", c.readyIs(h.Name, corev1.ConditionTrue))
	now := metav1.DeletePropagationForeground
	must.Succeed(c.b, client.CoreV1().ReplicationControllers("default").Delete(ctx, name, metav1.DeleteOptions{PropagationPolicy: &now}))
	c.until(name+" is gone", func() error {
		_, err := client.CoreV1().ReplicationControllers("default").Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return nil
		}
		return errors.Join(err, errors.New("it is there"))
	})
	return took
}

func (c *machineBench) cordon(client *kubernetes.Clientset, node string, off bool) {
	c.until("cordon "+node, func() error {
		n, err := client.CoreV1().Nodes().Get(context.Background(), node, metav1.GetOptions{})
		if err != nil {
			return err
		}
		n.Spec.Unschedulable = off
		_, err = client.CoreV1().Nodes().Update(context.Background(), n, metav1.UpdateOptions{})
		return err
	})
}

func (c *machineBench) leaderFailover() time.Duration {
	leader := c.Leader(c.Hosts[c.n%3])
	client := c.server(leader)
	from := time.Now()
	leader.Kill()
	took := c.until("a write", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_, err := client.CoreV1().ConfigMaps("default").Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{GenerateName: "w-"}}, metav1.CreateOptions{})
		return err
	}).Sub(from)
	leader.Up()
	lab.Eventually(c.b, waitTimeout, "three vote again", func() error { return c.Voters(leader, 3) })
	return took
}

// idle measures the traffic, CPU and memory of five idle nodes.
func (c *machineBench) idle() {
	lab.Eventually(c.b, waitTimeout, "all are Ready", func() error { return c.Voters(c.Hosts[0], 3) })
	time.Sleep(5 * time.Second) // let the startup work finish
	var pids []int
	var sent, packets uint64
	for _, h := range c.Hosts {
		pids = append(pids, h.PID())
		bytes, n := c.Net.Sent(h)
		sent, packets = sent-bytes, packets-n
	}
	spent := -cpu(c.b, pids)
	time.Sleep(idleFor)
	spent += cpu(c.b, pids)
	memory := int64(0)
	for i, h := range c.Hosts {
		bytes, n := c.Net.Sent(h)
		sent, packets = sent+bytes, packets+n
		memory = max(memory, residentOf(c.b, pids[i], "VmRSS"))
	}
	seconds := uint64(idleFor / time.Second)
	c.b.add(figure{what: "five idle machines send in all", ours: fmt.Sprintf("%.1f kB/s, %d packets/s", float64(sent/seconds)/1000, packets/seconds)})
	c.b.add(figure{what: "an idle agent of five, mean", ours: fmt.Sprintf("%.2f %% of a core", 100*spent.Seconds()/idleFor.Seconds()/float64(len(pids)))})
	c.b.add(figure{what: "an idle agent of five, largest resident", ours: fmt.Sprintf("%d MiB", memory>>20)})
}
