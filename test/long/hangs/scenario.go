package hangs

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

const pollInterval = 2 * time.Second

// scenario is one row's view of its cluster. Its hosts report to t, and their commands use its namespace.
type scenario struct {
	*cluster
	t         *testing.T
	namespace string

	nodes          []*lab.Host
	server, victim *lab.Host // the same on a single node

	protectedApps map[string]map[string]e2e.Identity // by app and pod name
}

func (s *scenario) bindHosts() {
	for _, h := range s.hosts {
		node := h.For(s.t)
		node.Namespace = s.namespace
		s.nodes = append(s.nodes, node)
	}
	s.server = s.nodes[0]
	s.victim = s.nodes[len(s.nodes)-1]
}

// troupe runs a command on the server, and returns its output.
func (s *scenario) troupe(args ...string) string {
	s.t.Helper()
	return strings.TrimSpace(s.server.Troupe(args...))
}

func (s *scenario) apply(manifests ...string) {
	s.t.Helper()
	s.server.TroupeIn(strings.Join(manifests, "\n---\n"), "apply", "-f", "-")
}

func (s *scenario) cordon(nodes ...*lab.Host) (uncordon func()) {
	runOnNodes := func(verb string) {
		for _, node := range nodes {
			s.troupe(verb, node.Name)
		}
	}
	runOnNodes("cordon")
	return func() { runOnNodes("uncordon") }
}

// eventually waits until check succeeds. It polls rarely, because many rows wait at the same time.
func (s *scenario) eventually(what string, check func() error) {
	s.t.Helper()
	began := time.Now()
	for err := check(); err != nil; err = check() {
		waited := time.Since(began)
		if waited > waitTimeout {
			s.t.Fatalf("%s: not within %s: %v", what, waitTimeout, err)
		}
		time.Sleep(min(pollInterval, 200*time.Millisecond+waited/4))
	}
	s.logf("%s, after %s", what, time.Since(began).Round(time.Second))
}

// heals runs steps that inject a fault and wait for the recovery, and checks them against healingLimit.
func (s *scenario) heals(steps func()) {
	s.t.Helper()
	began := time.Now()
	steps()
	took := time.Since(began).Round(time.Second)
	harness.Summarize(s.t, "healed: %s in %s", caseName(s.namespace, len(s.nodes)), took)
	if took > healingLimit {
		s.t.Errorf("the recovery took %s, want at most %s", took, healingLimit)
	}
}

// hold gives Troupe time to do harm.
func (s *scenario) hold(d time.Duration) {
	s.t.Helper()
	s.logf("wait for %s", d)
	time.Sleep(d)
}

// events returns the Events with a reason about nodes and about the row's own objects.
func (s *scenario) events(reason string) ([]corev1.Event, error) {
	list, err := s.api.CoreV1().Events("").List(e2e.RequestContext(s.t), metav1.ListOptions{FieldSelector: "reason=" + reason})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(list.Items, func(e corev1.Event) bool {
		return e.InvolvedObject.Kind != "Node" && e.Namespace != s.namespace
	}), nil
}

// awaitEvent waits for an Event about an object whose name starts with prefix.
func (s *scenario) awaitEvent(prefix, reason string) {
	s.t.Helper()
	s.eventually(prefix+" has the Event "+reason, func() error {
		events, err := s.events(reason)
		matches := func(e corev1.Event) bool { return strings.HasPrefix(e.InvolvedObject.Name, prefix) }
		if err == nil && !slices.ContainsFunc(events, matches) {
			return fmt.Errorf("it has none, and other objects have %d", len(events))
		}
		return err
	})
}

func (s *scenario) checkNoEvent(reasons ...string) {
	s.t.Helper()
	for _, reason := range reasons {
		for _, e := range must.Get(s.events(reason))(s.t) {
			s.t.Errorf("unexpected Event %s about %s: %s", reason, e.InvolvedObject.Name, e.Message)
		}
	}
}

// awaitOutput repeats a troupe command until its output contains all of want.
func (s *scenario) awaitOutput(command string, want ...string) {
	s.t.Helper()
	s.eventually(fmt.Sprintf("troupe %s prints %q", command, want), func() error {
		out, stderr, _ := s.server.TryTroupe("", strings.Fields(command)...)
		for _, text := range want {
			if !strings.Contains(out, text) {
				time.Sleep(pollInterval) // a command costs more than a request
				return fmt.Errorf("%q is missing from:\n%s%s", text, out, stderr)
			}
		}
		return nil
	})
}

// awaitWhy waits until "troupe why" reports a code for an object such as "pod web", and mentions the details.
func (s *scenario) awaitWhy(object, code string, details ...string) {
	s.t.Helper()
	s.awaitOutput("why -o yaml "+object, append(details, "code: "+code)...)
}

// awaitTaints waits until the victim's taints have exactly these keys.
func (s *scenario) awaitTaints(want ...string) {
	s.t.Helper()
	s.eventually(fmt.Sprintf("%s has the taints %q", s.victim.Name, want), func() error {
		node, err := s.api.CoreV1().Nodes().Get(e2e.RequestContext(s.t), s.victim.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if !slices.EqualFunc(node.Spec.Taints, want, func(t corev1.Taint, key string) bool { return t.Key == key }) {
			return fmt.Errorf("it has %v", node.Spec.Taints)
		}
		return nil
	})
}
