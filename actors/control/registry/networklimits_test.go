package registry

import (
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

func TestNetworkLimitsHoldWithinAndAcrossBatches(t *testing.T) {
	j := model.New(model.Options{Decode: api.Decode})
	var term journal.Leadership
	j.Leadership(func(l journal.Leadership) { term = l })
	r := &Registry{work: mailbox.Real().New(), config: Config{Journal: j, Epoch: term.Epoch, Seal: func(_ api.Key, value []byte) []byte { return value }}}
	tenant, controller := command.Author{User: "tenant"}, command.Author{Actor: "controller"}
	const create, update, remove = command.Create, command.Update, command.Delete
	write := func(author command.Author, op command.Op, o api.Object) request {
		return request{commit: &command.Commit{Author: author, Changes: []command.Change{{Op: op, Key: api.KeyOf(o), Object: o}}}}
	}
	namespace := func(name string) request {
		return write(tenant, create, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	exempt := func(op command.Op, list string) request {
		return write(controller, op, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "kube-system", Annotations: map[string]string{exemptAnnotation: list}}})
	}
	// policy uses a percentage of the limit on entries.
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
	for _, step := range []struct {
		name     string
		lost     bool // the batch is never written
		want     string
		requests []request
	}{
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
	} {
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
