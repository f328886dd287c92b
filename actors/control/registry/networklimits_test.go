package registry

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/model"
)

// Every node holds rules for each namespace's NetworkPolicies and Services, so package netcost limits their size.
// The registry, which orders all writes in batches, enforces the limits so that concurrent requests cannot exceed
// them.
//
// A batchStep's fields are its name, whether the batch is lost, the expected outcomes and the requests.

var tenant, controller = command.Author{User: "tenant"}, command.Author{Actor: "controller"}

const create, update, remove = command.Create, command.Update, command.Delete

func write(author command.Author, op command.Op, o api.Object) request {
	return request{commit: &command.Commit{Author: author, Changes: []command.Change{{Op: op, Key: api.KeyOf(o), Object: o}}}}
}

func namespace(name string) request {
	return write(tenant, create, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
}

// exempt sets the list of namespaces without limits.
func exempt(op command.Op, list string) request {
	return write(controller, op, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "kube-system", Annotations: map[string]string{exemptAnnotation: list}}})
}

// batchStep is one batch. want has a + for each accepted request, and a - for each forbidden one.
type batchStep struct {
	name     string
	lost     bool // the batch is never written, so the registry recounts
	want     string
	requests []request
}

func runSteps(t *testing.T, steps []batchStep) {
	j := model.New(model.Options{Decode: api.Decode})
	var term journal.Leadership
	j.Leadership(func(l journal.Leadership) { term = l })
	r := &Registry{work: mailbox.Real().New(), config: Config{Journal: j, Epoch: term.Epoch, Seal: func(_ api.Key, value []byte) []byte { return value }}}
	for _, step := range steps {
		r.queue = step.requests
		b, got := r.buildBatch(), ""
		for _, reply := range b.replies {
			switch err := reply.(*command.Committed).Results[0].Err; {
			case err == nil:
				got += "+"
			case apierrors.IsForbidden(err):
				got += "-"
			default:
				t.Fatalf("%s: %v", step.name, err)
			}
		}
		if got != step.want {
			t.Fatalf("%s: got %s, want %s", step.name, got, step.want)
		}
		if !step.lost {
			if err := j.Propose(t.Context(), b.entry); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Only API clients are rejected, and a namespace above its limit can still shrink.
func TestNetworkLimitsHoldWithinAndAcrossBatches(t *testing.T) {
	// policy uses a percentage of the limit on entries. Each pair of a peer and a port is an entry, and the limit is
	// 50,000.
	policy := func(namespace, name string, percent int) api.Object {
		rule := networkingv1.NetworkPolicyIngressRule{From: make([]networkingv1.NetworkPolicyPeer, percent), Ports: make([]networkingv1.NetworkPolicyPort, 500)}
		return &networkingv1.NetworkPolicy{
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
			Spec:       networkingv1.NetworkPolicySpec{Ingress: []networkingv1.NetworkPolicyIngressRule{rule}},
		}
	}
	own := func(op command.Op, name string, percent int) request {
		return write(tenant, op, policy("a", name, percent))
	}
	runSteps(t, []batchStep{
		{"namespaces", false, "++", []request{namespace("a"), namespace("b")}},
		{"lost creation", true, "+", []request{own(create, "lost", 100)}},
		{"concurrent writes", false, "+-+", []request{own(create, "p", 60), own(create, "q", 60), own(create, "q", 40)}},
		{"other namespace", false, "-+", []request{own(create, "r", 1), write(tenant, create, policy("b", "p", 100))}},
		{"lost deletion", true, "+", []request{own(remove, "p", 0)}},
		{"recount with a staged deletion", false, "+-+", []request{own(remove, "q", 0), own(create, "r", 41), own(create, "r", 40)}},
		{"controller", false, "+", []request{write(controller, create, policy("a", "large", 1000))}},
		{"above the limit", false, "-+", []request{own(update, "p", 61), own(update, "large", 999)}},
		{"below it again", false, "+++-", []request{own(remove, "large", 0), own(remove, "r", 0), own(update, "p", 100), own(create, "q", 1)}},
		{"exemption", false, "++-", []request{exempt(create, "c, a"), own(create, "q", 100), write(tenant, create, policy("b", "q", 1))}},
		{"revoked exemption", false, "++-", []request{exempt(update, "c"), own(remove, "p", 0), own(create, "r", 1)}},
	})
}

// A pod counts once for each Service port that selects it. The limit is 250,000 matches, here 25 pods. Controllers
// get as much again as a reserve for replacements. In a namespace that is already above that, a recount raises their
// limit to the next multiple of those 50 pods.
func TestPodMatchesAreLimited(t *testing.T) {
	web := map[string]string{"app": "web"}
	service := func(author command.Author, op command.Op, name string, ports int) request {
		return write(author, op, &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: name},
			Spec:       corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Selector: web, Ports: make([]corev1.ServicePort, ports)},
		})
	}
	// pods writes the pods numbered from first to last. Those of the controller have an owner.
	pods := func(author command.Author, op command.Op, phase corev1.PodPhase, first, last int) (all []request) {
		for i := first; i <= last; i++ {
			p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: fmt.Sprint("p", i), Labels: web}, Status: corev1.PodStatus{Phase: phase}}
			if author == controller {
				p.OwnerReferences = []metav1.OwnerReference{{Controller: new(true)}}
			}
			all = append(all, write(author, op, p))
		}
		return all
	}
	accepted := func(n int) string { return strings.Repeat("+", n) }
	recount := batchStep{"recount", true, "+", []request{namespace("lost")}}
	runSteps(t, []batchStep{
		{"10,000 matches per pod", false, "++", []request{namespace("a"), service(tenant, create, "s", 10_000)}},
		{"bare pods", false, accepted(25) + "-", pods(tenant, create, "", 1, 26)},
		{"a further Service", false, "-", []request{service(tenant, create, "t", 10_000)}},
		{"the rejected Service holds no ports", false, "+", []request{write(tenant, create, &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "u"},
			Spec:       corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Ports: make([]corev1.ServicePort, 10_000)},
		})}},
		{"the reserve", false, accepted(25) + "-", pods(controller, create, "", 26, 51)},
		recount,
		{"no growth after a recount", false, "-", pods(controller, create, "", 51, 51)},
		{"a status", false, "+", pods(controller, command.Status, corev1.PodRunning, 49, 49)},
		{"a deleted pod", false, "++-", append(pods(controller, remove, "", 50, 50), pods(controller, create, "", 51, 52)...)},
		{"an evicted pod", false, "++-", append(pods(controller, command.Status, corev1.PodFailed, 49, 49), pods(controller, create, "", 52, 53)...)},
		{"an exemption", false, accepted(61), append([]request{exempt(create, "a")}, pods(controller, create, "", 101, 160)...)},
		{"revoked", false, "+-", append([]request{exempt(update, "")}, pods(tenant, create, "", 161, 161)...)},
		recount,
		{"far above the limit, as after an upgrade", false, accepted(60), append(pods(controller, remove, "", 101, 150), pods(controller, remove, "", 26, 35)...)},
		// The recount found 110 pods, which raised the limit to 150. The deletions have left 50.
		{"replacements and surge", false, accepted(100) + "-", pods(controller, create, "", 201, 301)},
		recount,
		{"no growth of a raised limit", false, "-", pods(controller, create, "", 301, 301)},
	})
}
