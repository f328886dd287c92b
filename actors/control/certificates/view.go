package certificates

import (
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	component      = "certificate-controller"
	managedByLabel = "app.kubernetes.io/managed-by"

	nodes      = "nodes"
	namespaces = "namespaces"
)

var (
	settingsKey = secretKey(metav1.NamespaceSystem, certificate.SettingsSecret)
	accountKey  = secretKey(metav1.NamespaceSystem, certificate.AccountSecret)
	localCAKey  = secretKey(metav1.NamespaceSystem, certificate.LocalCASecret)
)

func secretKey(namespace, name string) api.Key {
	return api.Key{Resource: api.Secrets, Namespace: namespace, Name: name}
}

// recordKey returns the key of a TLS Secret's record: the Secret in kube-system that stores the progress of its
// certificate.
func recordKey(secret api.Key) api.Key {
	return secretKey(metav1.NamespaceSystem, certificate.RecordName(secret.Namespace, secret.Name))
}

func isRecordKey(key api.Key) bool {
	return key.Resource == api.Secrets && key.Namespace == metav1.NamespaceSystem && certificate.IsRecordName(key.Name)
}

// recordIn returns the certificate record that stored holds, or nil.
func recordIn(stored *journal.Record) *certificate.Record {
	if stored == nil || !isRecordKey(stored.Key) {
		return nil
	}
	return certificate.RecordOf(journal.MustDecode[*corev1.Secret](stored))
}

// view reads the cluster's state. The supervisor and its children share one.
type view struct {
	hub       *journal.Hub          // this node's replica of the cluster state
	ingresses *ingressindex.Tracker // tracks which namespace owns each host
	index     *index                // only for use within read
}

func newView(hub *journal.Hub) view { return view{hub, ingressindex.New(hub), new(index)} }

func (v view) secret(key api.Key) *corev1.Secret {
	return journal.MustLookup[*corev1.Secret](v.hub, key)
}

func (v view) challenges() *corev1.ConfigMap {
	return journal.MustLookup[*corev1.ConfigMap](v.hub, ingressapi.Challenges)
}

func (v view) settings() (certificate.Settings, error) {
	return certificate.SettingsOf(v.secret(settingsKey))
}

// canServe reports whether the built-in ingress can serve c on any node. It does not if it is turned
// off, or if another ingress controller holds its ports.
func (v view) canServe(c *consumer) bool {
	return slices.ContainsFunc(v.hub.List(nodes, ""), func(r *journal.Record) bool {
		a := nodeAspect(r)
		return a.servesIngresses || c.ingress == nil && a.servesGateways // a consumer without an Ingress is a Gateway
	})
}

// challengeAddresses returns the addresses at which HTTP-01 challenges are answered.
func (v view) challengeAddresses(published []netip.Addr) certificate.Cluster {
	c := certificate.Cluster{Published: published}
	for _, node := range journal.MustList[*corev1.Node](v.hub, "") {
		ready := nodecondition.Ready(node)
		unready := ready.Type != "" && ready.Status != corev1.ConditionTrue
		if unready || !slices.Contains(ingressapi.NodeStatusOf(node).Ports, ingressapi.HTTPPort) {
			continue
		}
		for _, a := range mesh.HostAddresses(node) {
			if addr, err := netip.ParseAddr(a.Address); err == nil && a.Type == corev1.NodeInternalIP {
				c.Nodes = append(c.Nodes, addr)
			}
		}
	}
	return c
}

// event returns the change that records an Event on the Ingress or Gateway of r, if that exists.
func (v view) event(r *certificate.Record, kind, reason, message string, now time.Time) []command.Change {
	lookup := reconcile.Lookup(v.hub)
	key := api.Key{Resource: ingressapi.Ingresses, Namespace: r.Namespace, Name: r.Ingress}
	if r.Gateway != "" {
		key.Resource, key.Name = gatewayapi.Gateways, r.Gateway
	}
	about := lookup(key)
	if about == nil {
		return nil
	}
	return []command.Change{command.Event(about, lookup, component, "", kind, reason, message, now)}
}

func (v view) warningEvent(r *certificate.Record, p certificate.Problem, now time.Time) []command.Change {
	return v.event(r, corev1.EventTypeWarning, string(p.Reason), "Cannot obtain the certificate for Secret "+r.Secret+": "+p.Message, now)
}
