package zone

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

func TestStableAddress(t *testing.T) {
	const pod, client, stableIP = "10.244.0.5", "10.244.0.9", "10.96.1.1"
	db, stable := headless("db"), clusterIPService("stable", stableIP)
	db.Annotations = map[string]string{dockercompat.StableAddressAnnotation: "stable", dockercompat.AliasesAnnotation: "my_db"}
	stable.Annotations = map[string]string{dockercompat.AllPortsAnnotation: "true"}
	stable.Spec.Type = corev1.ServiceTypeClusterIP
	stable.Spec.Selector = map[string]string{"app": "db"}
	pods := map[string]*corev1.Pod{
		pod:    {ObjectMeta: metav1.ObjectMeta{Namespace: "default", Labels: stable.Spec.Selector}},
		client: {ObjectMeta: metav1.ObjectMeta{Namespace: "other", Labels: stable.Spec.Selector}},
	}
	for name, c := range map[string]struct {
		from, want string
		otherProxy bool
		change     func(*Edit)
	}{
		"a client gets the cluster IP":        {from: client, want: stableIP},
		"the pod gets its own address":        {from: pod, want: pod},
		"another proxy would not forward it":  {from: client, want: pod, otherProxy: true},
		"a missing Service is ignored":        {from: client, want: pod, change: func(e *Edit) { e.NoService("default", "stable") }},
		"an ordinary Service is ignored":      {from: client, want: pod, change: func(e *Edit) { e.Service(clusterIPService("stable", stableIP)) }},
		"the name is pending without the pod": {from: pod, change: func(e *Edit) { e.NoSlice("default", "stable-1") }},
	} {
		t.Run(name, func(t *testing.T) {
			o := options()
			o.OtherProxy = c.otherProxy
			e := New(o).Edit()
			for _, s := range []*corev1.Service{db, stable} {
				e.Service(s)
				e.Slice(slice(s.Name, s.Name+"-1", nil, endpoint(pod)))
			}
			if c.change != nil {
				c.change(e)
			}
			z := e.Done(1)
			for _, host := range []string{"db", "my_db"} {
				a, _ := z.Lookup(host+".default.svc.cluster.local.", dns.TypeA)
				var got []string
				for _, r := range z.WithOwnAddress(a, pods[c.from], netip.MustParseAddr(c.from)).Answer {
					got = append(got, r.(*dns.A).A.String())
				}
				if strings.Join(got, " ") != c.want || a.Pending != (c.want == "") {
					t.Errorf("%s resolves to %q (pending: %t), want %q", host, got, a.Pending, c.want)
				}
			}
			if a, _ := z.Lookup("5.0.244.10.in-addr.arpa.", dns.TypePTR); c.change == nil && len(a.Answer) != 1 {
				t.Errorf("the pod has the names %v, want only the one below db", a.Answer)
			}
		})
	}
}
