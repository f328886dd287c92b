package nodetest_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
)

// w.Want checks a pod's phase and containers: "Running, c#1 running ready (3 Error)" means that container c has
// restarted once, after exit code 3. env returns the environment of the container with a given restart count.

func TestServiceVariablesAreSetAtCreation(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web"))
		w.Want("web", "Running, c#0 running ready")
		if got := env(w, p, 0); slices.ContainsFunc(got, func(v string) bool { return strings.HasPrefix(v, "DB_") }) {
			t.Errorf("before there is a service: %q", got)
		}
		w.Create(&corev1.Service{
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Service"}, ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db"},
			Spec: corev1.ServiceSpec{
				Type: corev1.ServiceTypeClusterIP, ClusterIP: "10.96.0.7", ClusterIPs: []string{"10.96.0.7"},
				Ports: []corev1.ServicePort{{Port: 5432, Protocol: corev1.ProtocolTCP}},
			},
		})
		w.Advance(time.Minute)
		w.Want("web", "Running, c#0 running ready") // that causes no restart
		w.Runtime.Exit(containerID(p, 0), 1)
		w.Advance(0)
		w.Want("web", "Running, c#1 running ready (1 Error)")
		if got := env(w, p, 1); !slices.Contains(got, "DB_SERVICE_HOST=10.96.0.7") || !slices.Contains(got, "DB_SERVICE_PORT=5432") {
			t.Errorf("after there is one: %q", got)
		}
	})
}

// resolv.conf allows three nameservers, and the cluster's comes first, so the pod's third is dropped with an Event. The
// test cluster's nameserver is 10.96.0.10.
func TestExceededResolverLimitsAreReported(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Make(nodetest.Pod("web", func(p *corev1.Pod) {
			p.Spec.DNSConfig = &corev1.PodDNSConfig{Nameservers: []string{"192.0.2.1", "192.0.2.2", "192.0.2.3"}}
		}))
		w.Want("web", "Running, c#0 running ready")
		if got := eventMessage(w, "web", "DNSConfigForming"); !strings.HasSuffix(got, "the applied nameserver line is: 10.96.0.10 192.0.2.1 192.0.2.2") {
			t.Errorf("event: %q", got)
		}
	})
}
