package controltest_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
)

// addIngressNode (ingresses_test.go) adds a node with the status of its ingress proxy, and addIngress always uses the
// host shop.example.org. The older object wins a conflict, so the namespace default loses here.

// Two namespaces compete for an Ingress host and an external IP, and a pod's hostPort blocks the ingress. The
// loser's Events must report each conflict without revealing the other tenant's names.
func TestEventsOfConflictsNameNoOtherNamespace(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addIngressNode(w, "a", "192.0.2.1", `{"ports":[443],"conflicts":{"80":"the hostPort of pod kube-public/edge"}}`)
		for _, namespace := range []string{"kube-public", "default"} {
			addIngress(w, namespace, "shop", nil)
			w.Create(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "db"}, Spec: corev1.ServiceSpec{
				ExternalIPs: []string{"192.0.2.77"}, Ports: []corev1.ServicePort{{Port: 5432}},
			}})
			w.Advance(time.Minute)
		}
		var events string
		for _, r := range w.Journal.Hub().List("events", "default") {
			events += reconcile.Object(r).(*corev1.Event).Message + "\n"
		}
		for _, want := range []string{"Ingress (in another namespace)", "Service (in another namespace)", "port 80 is not served"} {
			if !strings.Contains(events, want) || strings.Contains(events, "kube-public") {
				t.Errorf("want %q and no other namespace in:\n%s", want, events)
			}
		}
	})
}
