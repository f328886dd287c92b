package reasons

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/hostrefs"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// This file recognizes wrong addresses and unresolvable names in the errors of a pod, for "troupe why".

var (
	connectError   = regexp.MustCompile(`(?i)connection refused|ECONNREFUSED|EHOSTUNREACH|no route to host|host is unreachable|connect.*timed out|dial .*timeout`)
	loopbackTarget = regexp.MustCompile(`(\blocalhost|\b127\.0\.0\.1|[\[( ]::1)[\])"]*(:|,? port )\d`)
	ipv4Target     = regexp.MustCompile(`\b(\d+\.\d+\.\d+\.\d+)[)"]*(?::|,? port )\d`)
	// unresolvedName matches both forms in which nodes report NameNotResolved.
	unresolvedName = regexp.MustCompile(`(?:resolve the name|\):) ([\w.-]+)`)
)

// addressMistake explains a log line about a failed connection by its address, or returns "".
func (q *inquiry) addressMistake(p *corev1.Pod, line string) string {
	// withoutOutput is set for texts that leave the cluster, which must not draw on a container's output.
	if q.withoutOutput || !connectError.MatchString(line) {
		return ""
	}
	if loopbackTarget.MatchString(line) && !p.Spec.HostNetwork {
		return "it fails to connect to localhost, which is its own pod: if the server runs in another pod, configure the app with that Service's name"
	}
	const maxAddresses = reconcile.Named
	for _, match := range ipv4Target.FindAllStringSubmatch(line, maxAddresses) {
		if ip, err := netip.ParseAddr(match[1]); err == nil && q.isUnusedPodAddress(ip) {
			return "it fails to connect to a pod IP that no pod has now, so it may have kept a replaced pod's address: make it resolve the name again, or use a Service with a cluster IP"
		}
	}
	return ""
}

// isUnusedPodAddress reports whether ip is in a node's pod CIDR, but no pod on that node has it.
func (q *inquiry) isUnusedPodAddress(ip netip.Addr) bool {
	if !q.viewer.CanList("nodes", "") || !q.viewer.CanList("pods", "") {
		return false
	}
	return slices.ContainsFunc(q.list("nodes", ""), func(r *journal.Record) bool {
		cidr, err := netip.ParsePrefix(reconcile.Object(r).(*corev1.Node).Spec.PodCIDR)
		assignable := err == nil && cidr.Contains(ip) && cidr.Addr().Next().Less(ip) // the first two addresses are the node's
		hasIP := func(p *corev1.Pod) bool { return p.Status.PodIP == ip.String() }
		return assignable && !slices.ContainsFunc(reconcile.NonTerminalPods(q.snapshot, api.OnNode(r.Key.Name)), hasIP)
	})
}

// explainUnreadyName replaces the advice for a name that is missing from DNS only because its pod is not ready.
func (q *inquiry) explainUnreadyName(r *messages.Reason, client *corev1.Pod) {
	if r.Code != "NameNotResolved" || !q.viewer.CanReadLogs(api.KeyOf(client)) {
		return
	}
	match := unresolvedName.FindStringSubmatch(r.Text)
	if match == nil {
		return
	}
	name := match[1] // POD.SERVICE, optionally with the namespace and domain
	host, rest, _ := strings.Cut(name, ".")
	key, inCluster := hostrefs.Service(rest, client.Namespace, q.deps.Domain)
	svc, isService := q.object(key).(*corev1.Service)
	peer, isPod := q.object(api.Key{Resource: "pods", Namespace: key.Namespace, Name: host}).(*corev1.Pod)
	if !inCluster || !isService || !isPod || !q.viewer.CanRead(key) || !q.viewer.CanRead(api.KeyOf(peer)) {
		return
	}
	namedByService := peer.Spec.Subdomain == svc.Name && selectsPod(svc, peer)
	if namedByService && !svc.Spec.PublishNotReadyAddresses && !containersReady(peer) {
		why.SetText(r, phrase.Format("cannot resolve the name of a pod that is not ready (if peers must find each other to become ready, set publishNotReadyAddresses on their Service)%s", phrase.Output(": "+name)))
	}
}
