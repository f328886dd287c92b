package controltest_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// checkRound is the time between two rounds of checks.
const checkRound = 15 * time.Second

// hostFaults is what the checks find.
type hostFaults struct {
	brokenRuntime []string
	unresponsive  string
	drops         func(from, to string) bool
}

// splitOff drops the pod traffic between the given nodes and the others.
func splitOff(nodes ...string) func(from, to string) bool {
	return func(from, to string) bool { return slices.Contains(nodes, from) != slices.Contains(nodes, to) }
}

// checkedCluster implements [nodecheck.Agents].
type checkedCluster struct {
	*controltest.World

	mu            sync.Mutex
	faults        hostFaults
	tests, probes int
}

func (c *checkedCluster) Check(_ context.Context, requests map[string]nodecheck.Request) map[string]nodecheck.Response {
	c.mu.Lock()
	defer c.mu.Unlock()
	responses := map[string]nodecheck.Response{}
	for node, request := range requests {
		response := nodecheck.Response{Probes: map[string]nodecheck.Outcome{}}
		if request.TestContainer {
			c.tests++
			response.TestContainer.Outcome = nodecheck.Passed
			if slices.Contains(c.faults.brokenRuntime, node) {
				response.TestContainer = nodecheck.Result{Outcome: nodecheck.Failed, Cause: "runc is broken"}
			}
		}
		for _, to := range request.Probe {
			c.probes++
			response.Probes[to] = nodecheck.Passed
			if c.faults.drops != nil && c.faults.drops(node, to) {
				response.Probes[to] = nodecheck.Failed
			}
		}
		responses[node] = response
	}
	delete(responses, c.faults.unresponsive)
	return responses
}

// runChecked starts a cluster with the node "leader" and the others.
func runChecked(t *testing.T, d actors.ControlDeps, others string, body func(*checkedCluster)) {
	c := &checkedCluster{}
	controltest.RunWith(t, d, func(w *controltest.World) {
		c.World = w
		for name := range strings.FieldsSeq("leader " + others) {
			w.Put(&corev1.Node{
				ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{api.PodNetworkLabel: api.PodNetworkDirect}},
				Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
			})
		}
		w.Advance(time.Second) // so that no step of a test coincides with a round
		body(c)
	}, builtin.NodeChecks(c))
}

// run lets rounds pass under faults, and returns their cost.
func (c *checkedCluster) run(rounds int, faults hostFaults) (tests, probes int) {
	c.mu.Lock()
	c.faults, c.tests, c.probes = faults, 0, 0
	c.mu.Unlock()
	c.Advance(time.Duration(rounds) * checkRound)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tests, c.probes
}

func (c *checkedCluster) key(node string) api.Key { return journal.Key[*corev1.Node]("", node) }

func (c *checkedCluster) setStatus(node string, change func(*corev1.NodeStatus)) {
	n := c.Get(c.key(node)).(*corev1.Node).DeepCopy()
	change(&n.Status)
	c.Must(command.Change{Op: command.Status, Key: c.key(node), Object: n})
}

func (c *checkedCluster) failStart(node string) {
	failed := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "RunContainerError"}}
	c.Put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "on-" + node},
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "c", Image: "app"}}},
		Status:     corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: "c", State: failed}}},
	})
}

func (c *checkedCluster) expectTainted(check nodecheck.Check, want string) {
	c.T.Helper()
	var tainted []string
	for _, n := range controltest.List[*corev1.Node](c.World, "nodes", "") {
		if check.HasTainted(n) {
			tainted = append(tainted, n.Name)
		}
	}
	if got := strings.Join(tainted, " "); got != want {
		c.T.Errorf("the nodes with the taint %s are %q, want %q", check, got, want)
	}
}

// expectWhy runs the feature's rules, because [controltest.World.Why] queries only the actors.
func (c *checkedCluster) expectWhy(node, want string) {
	c.T.Helper()
	var causes []string
	for _, rule := range builtin.NodeChecks(c).Rules {
		for _, finding := range rule.Check(view.View{}, c.Get(c.key(node))) {
			causes = append(causes, finding.Reason.Text)
		}
	}
	if got := strings.Join(causes, "\n"); !strings.Contains(got, want) {
		c.T.Errorf("the explanation lacks %q:\n%s", want, got)
	}
}

func TestNodeChecksTaintABrokenRuntimeUntilItPasses(t *testing.T) {
	runChecked(t, actors.ControlDeps{}, "a", func(c *checkedCluster) {
		broken := hostFaults{brokenRuntime: []string{"a"}}
		if tests, probes := c.run(4, broken); tests+probes > 0 {
			t.Errorf("two idle nodes ran %d tests and %d probes, want none", tests, probes)
		}
		c.failStart("a")
		c.run(3, broken)
		c.expectTainted(nodecheck.TestContainer, "")
		c.run(2, broken)
		c.expectTainted(nodecheck.TestContainer, "a")
		c.expectWhy("a", "runc is broken")

		c.Fail("control/controllers/nodechecks")
		c.run(4, hostFaults{unresponsive: "a"})
		c.expectTainted(nodecheck.TestContainer, "a")

		if tests, _ := c.run(4, hostFaults{}); tests != 1 {
			t.Errorf("the repaired node ran %d tests, want 1", tests)
		}
		c.expectTainted(nodecheck.TestContainer, "")
		want := []string{"NodeTainted×1", "NodeUntainted×1", "TestContainerFailed×1", "TestContainerPassed×1"}
		if got := c.Reasons("default", "a"); !slices.Equal(got, want) {
			t.Errorf("got the Events %v, want %v", got, want)
		}
	})
}

func TestNodeChecksTestANodeThatCreatesNoSandbox(t *testing.T) {
	runChecked(t, actors.ControlDeps{}, "a", func(c *checkedCluster) {
		broken := hostFaults{brokenRuntime: []string{"a"}}
		c.run(1, broken)
		meta := metav1.ObjectMeta{Namespace: "default", Name: "web"}
		c.Put(&corev1.Pod{ObjectMeta: meta, Spec: corev1.PodSpec{NodeName: "a", Containers: []corev1.Container{{Name: "c", Image: "app"}}}})
		about := corev1.ObjectReference{Kind: "Pod", Namespace: meta.Namespace, Name: meta.Name}
		c.Put(&corev1.Event{ObjectMeta: meta, InvolvedObject: about, Reason: "FailedCreatePodSandBox"})
		c.run(5, broken)
		c.expectTainted(nodecheck.TestContainer, "a")
	})
}

func TestNodeChecksIgnoreWhatATenantCanCause(t *testing.T) {
	runChecked(t, actors.ControlDeps{}, "bad-command pressure slow", func(c *checkedCluster) {
		c.setStatus("pressure", func(s *corev1.NodeStatus) {
			s.Conditions = append(s.Conditions, corev1.NodeCondition{Type: corev1.NodePIDPressure, Status: corev1.ConditionTrue})
		})
		for _, node := range []string{"bad-command", "pressure", "slow"} {
			c.failStart(node)
		}
		c.run(10, hostFaults{brokenRuntime: []string{"pressure"}, unresponsive: "slow"})
		c.expectTainted(nodecheck.TestContainer, "")
	})
}

func TestNodeChecksSpareTheLastUsableNode(t *testing.T) {
	for name, disable := range map[string]func(*checkedCluster){
		"cordoned": func(c *checkedCluster) {
			controltest.Update(c.World, c.key("b"), func(n *corev1.Node) { n.Spec.Unschedulable = true })
		},
		"unreachable": func(c *checkedCluster) { c.Silence("b") },
		"also broken": func(c *checkedCluster) { c.failStart("b") },
	} {
		t.Run(name, func(t *testing.T) {
			runChecked(t, actors.ControlDeps{}, "a b", func(c *checkedCluster) {
				controltest.Update(c.World, c.key("leader"), func(n *corev1.Node) {
					n.Spec.Taints = []corev1.Taint{{Key: "dedicated", Effect: corev1.TaintEffectNoSchedule}}
				})
				broken := hostFaults{brokenRuntime: []string{"a", "b"}}
				c.failStart("a")
				c.run(5, broken)
				c.expectTainted(nodecheck.TestContainer, "a")
				disable(c)
				c.run(5, broken)
				c.expectTainted(nodecheck.TestContainer, "")
				c.expectWhy("a", "no other node accepts new pods")
			})
		})
	}
}

func TestNodeChecksBlameOnlyASingleCutOffNode(t *testing.T) {
	for name, test := range map[string]struct {
		others string
		faults hostFaults
		want   string
	}{
		"a worker":             {"a b", hostFaults{drops: splitOff("a")}, "a"},
		"the leader":           {"a b", hostFaults{drops: splitOff("leader")}, "leader"},
		"one of two nodes":     {"a", hostFaults{drops: splitOff("a")}, ""},
		"two halves":           {"a b c", hostFaults{drops: splitOff("b", "c")}, ""},
		"a suspended node":     {"a b", hostFaults{drops: splitOff("a"), unresponsive: "a"}, ""},
		"an unresponsive peer": {"a b c", hostFaults{drops: splitOff("a"), unresponsive: "c"}, ""},
		"all paths":            {"a b", hostFaults{drops: func(_, _ string) bool { return true }}, ""},
		"a starved leader":     {"a b", hostFaults{drops: func(from, _ string) bool { return from == "leader" }}, ""},
		"only inbound probes":  {"a b", hostFaults{drops: func(_, to string) bool { return to == "a" }}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			runChecked(t, actors.ControlDeps{}, test.others, func(c *checkedCluster) {
				for range 2 { // short outages do not add up
					c.run(2, test.faults)
					c.expectTainted(nodecheck.PodNetwork, "")
					c.run(1, hostFaults{})
				}
				c.run(5, test.faults)
				c.expectTainted(nodecheck.PodNetwork, test.want)
				c.run(1, hostFaults{})
				c.expectTainted(nodecheck.PodNetwork, "")
			})
		})
	}
}

func TestNodeChecksHaveALinearCostAndWriteOnlyChanges(t *testing.T) {
	const nodes = 12
	runChecked(t, actors.ControlDeps{}, "a b c d e f g h i j k", func(c *checkedCluster) {
		expectCost := func(limit int, faults hostFaults) {
			c.run(4, faults)
			before := c.Journal.Hub().Seq()
			_, probes := c.run(1, faults)
			if writes := c.Journal.Hub().Seq() - before; probes > limit || writes > 0 {
				t.Errorf("a round took %d probes and %d writes, want at most %d and none", probes, writes, limit)
			}
		}
		expectCost(nodes, hostFaults{})
		expectCost(2*nodes, hostFaults{drops: splitOff("a")})
	})
}

func TestNodeChecksEndWithADowngrade(t *testing.T) {
	runChecked(t, actors.ControlDeps{}, "a b", func(c *checkedCluster) {
		cutOff := hostFaults{drops: splitOff("a")}
		c.run(3, cutOff)
		c.expectWhy("a", "the taint troupe.sh/pod-network-unreachable keeps new pods away")
		c.setStatus("b", func(s *corev1.NodeStatus) {
			s.NodeInfo.KubeletVersion = "v1.37.0+troupe.old"
			s.DeclaredFeatures = features.With()
		})
		c.expectTainted(nodecheck.PodNetwork, "")
		c.run(5, cutOff)
		c.expectTainted(nodecheck.PodNetwork, "")
	})
}

func TestNodeChecksRemoveTheirTaintsWhenTurnedOff(t *testing.T) {
	runChecked(t, actors.ControlDeps{NoEscalation: true}, "a b", func(c *checkedCluster) {
		controltest.Update(c.World, c.key("a"), func(n *corev1.Node) {
			for _, check := range nodecheck.All {
				metav1.SetMetaDataAnnotation(&n.ObjectMeta, string(check), "an earlier cause")
				n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: string(check), Effect: corev1.TaintEffectNoSchedule})
			}
		})
		c.failStart("a")
		if tests, probes := c.run(5, hostFaults{}); tests+probes > 0 {
			t.Errorf("got %d tests and %d probes, want none", tests, probes)
		}
		if n := c.Get(c.key("a")).(*corev1.Node); nodecheck.Fails(n) || len(n.Spec.Taints) > 0 {
			t.Errorf("the node has the annotations %v and the taints %v, want none", n.Annotations, n.Spec.Taints)
		}
	})
}
