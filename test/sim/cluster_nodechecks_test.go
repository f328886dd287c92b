package sim

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/container"
)

// TestFaultyNode breaks one node's runtime or pod network, and changes the leader before and after the taint and
// during the repair. No other node may ever be blamed, and the failure must stay recorded until the repair. A run
// of many seeds uses every fourth.
func TestFaultyNode(t *testing.T) {
	Run(t, func(w *World) {
		if *oneSeed == 0 && w.Seed()%4 != 0 {
			return
		}
		f := newFiveNodes(w)
		f.group.stable = true
		w.Stall = 300 * time.Millisecond
		victim := pick(w, f.members)
		check := pick(w, nodecheck.All)
		fault := &faultyNode{five: f, name: victim.name, fails: check}
		for _, m := range f.members {
			m.features = append(m.features, builtin.NodeChecks(fault))
		}
		victim.adjustDeps = func(d *actors.NodeDeps) { d.Runtime = faultyNodeRuntime{d.Runtime, fault} }
		f.start()
		w.Check(fault.checkRecords)
		f.user.createService()
		f.user.create(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: "pinned"},
			Spec: corev1.PodSpec{
				NodeName: victim.name, Containers: []corev1.Container{newContainer("c", "app:1")},
				Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
			},
		}, desired{image: "app:1", policy: corev1.RestartPolicyAlways})

		changeLeader := func() {
			w.Run(w.between(0, 40*time.Second))
			if leader := f.group.leader; leader != nil {
				leader.stepDown()
			}
		}
		tainted := func() bool { return check.HasTainted(journal.MustGet[*corev1.Node](f.hub(), "", victim.name)) }
		for range 2 {
			changeLeader()
			if !w.Until(3*time.Minute, tainted) {
				w.Failf("%s lacks the taint %s", victim.name, check)
			}
		}
		w.Run(w.between(0, 20*time.Second))
		fault.fails = ""
		changeLeader()
		if !w.Until(time.Minute, func() bool { return !tainted() }) {
			w.Failf("%s keeps the taint %s after its repair", victim.name, check)
		}
		f.user.quiesce()
		f.settle()
	})
}

// faultyNode implements [nodecheck.Agents] for a cluster in which one node fails a check.
type faultyNode struct {
	five     *fiveNodes
	name     string
	fails    nodecheck.Check // empty after the repair
	recorded bool
}

func (f *faultyNode) Check(_ context.Context, requests map[string]nodecheck.Request) map[string]nodecheck.Response {
	outcome := func(check nodecheck.Check, involved bool) nodecheck.Outcome {
		if involved && f.fails == check {
			return nodecheck.Failed
		}
		return nodecheck.Passed
	}
	responses := map[string]nodecheck.Response{}
	for node, request := range requests {
		response := nodecheck.Response{Probes: map[string]nodecheck.Outcome{}}
		response.TestContainer.Outcome = outcome(nodecheck.TestContainer, node == f.name)
		for _, to := range request.Probe {
			response.Probes[to] = outcome(nodecheck.PodNetwork, node == f.name || to == f.name)
		}
		responses[node] = response
	}
	return responses
}

func (f *faultyNode) checkRecords() error {
	for _, n := range journal.MustList[*corev1.Node](f.five.hub(), "") {
		switch fails := nodecheck.Fails(n); {
		case fails && n.Name != f.name:
			return fmt.Errorf("the healthy node %s is blamed: %v", n.Name, n.Annotations)
		case fails:
			f.recorded = true
		case n.Name == f.name && f.recorded && f.fails != "":
			return fmt.Errorf("the failure of %s was forgotten before its repair", n.Name)
		}
	}
	return nil
}

// faultyNodeRuntime creates no container while its node fails the test container.
type faultyNodeRuntime struct {
	container.Runtime
	node *faultyNode
}

func (r faultyNodeRuntime) Create(ctx context.Context, s container.Spec) error {
	if r.node.fails == nodecheck.TestContainer {
		return errors.New("the runtime is broken")
	}
	return r.Runtime.Create(ctx, s)
}
