package rules

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// A worker serves no requests, so its connections and its API requests are all that Troupe observes of its work.

const (
	minWorkerAttempts = 3
	// workerStartTime is how long a new worker can normally wait for the servers that were deployed with it.
	workerStartTime = time.Minute
)

// disconnectedWorker makes it a problem that a worker keeps trying to reach a dependency, and reaches nothing at all.
func disconnectedWorker(v view.View, o api.Object) []rule.Finding {
	if graph.PodOf(o) == nil || rule.IsProblem(v.Reason) {
		return nil
	}
	v = v.Optional()
	p := newestPod(v, o)
	if p == nil || !isDisconnected(v, p) {
		return nil
	}
	var causes []*messages.Reason
	for _, b := range blockedConnections(v, p) {
		keepsTrying := b.Count >= minWorkerAttempts && b.LastSeen.Sub(firstStart(p)) >= workerStartTime
		if keepsTrying && b.obstacle.State == rule.Stuck && isDependency(v, b.Connection) {
			causes = append(causes, why.For(b.reason(v, rule.Warning), b.obstacle.Causes...))
		}
	}
	if len(causes) == 0 {
		return nil
	}
	r := why.Warn(why.Stuck(catalog.NotWorking, "serves no clients, and all of its connections fail"))
	return rule.Causes(rule.Measured, ofApp(p, why.For(r, first(reconcile.Named, causes)...)))
}

// isDisconnected reports whether p is a permanent worker that is known to have reached nothing outside itself.
func isDisconnected(v view.View, p *corev1.Pod) bool {
	return isPermanent(p) && graph.IsWorker(v, p) && hasNoClients(v, p) && reachesOnly(v, p, netip.Addr.IsLoopback)
}

func isPermanent(p *corev1.Pod) bool {
	return graph.HasWorkload(p) && p.Spec.RestartPolicy == corev1.RestartPolicyAlways
}

// hasNoClients is false for a worker that may serve on a port that it does not declare.
func hasNoClients(v view.View, worker *corev1.Pod) bool {
	return len(v.Activity(worker).GetListeners()) == 0 || len(graph.Services(v, worker)) == 0
}

// reachesOnly reports whether the connections of p are known, and all successful ones go to the selected addresses.
func reachesOnly(v view.View, p *corev1.Pod, selected func(netip.Addr) bool) bool {
	activity := v.Activity(p)
	goesElsewhere := func(c graph.Connection) bool { return c.Worked && !selected(c.Address.Addr()) }
	return activity != nil && !activity.Incomplete && !slices.ContainsFunc(graph.Connections(v, p), goesElsewhere)
}

// forbiddenController makes denied API requests a problem if they are all that a pod does.
func forbiddenController(v view.View, p *corev1.Pod) []rule.Finding {
	i := slices.IndexFunc(v.Reason.Causes, func(c *messages.Reason) bool { return why.VariantOf(c) == catalog.KeepsTrying })
	if i < 0 || !isPermanent(p) || v.MayUseAPI(p) {
		return nil
	}
	v = v.Optional()
	listens := len(v.Activity(p).GetListeners()) > 0
	isUnusedWorker := graph.IsWorker(v, p) && hasNoClients(v, p)
	servesNobody := !listens || isUnusedWorker || graph.ServesOnlyMetrics(v, p)
	apiAddresses := apiServerAddresses(v)
	isSelfOrAPI := func(a netip.Addr) bool { return a.IsLoopback() || slices.Contains(apiAddresses, a.String()) }
	if !servesNobody || !reachesOnly(v, p, isSelfOrAPI) {
		return nil
	}
	denial := proto.CloneOf(v.Reason.Causes[i])
	denial.State = rule.Stuck
	r := why.Warn(why.Stuck(catalog.NotWorking, "serves no clients, and all of its API requests are forbidden"))
	return append(rule.Supersede(v.Reason.Causes[i]), rule.Causes(rule.Measured, why.Of(denial.Name, why.For(r, denial)))...)
}

// apiServerAddresses returns the IPs of the Service kubernetes, which every pod knows.
func apiServerAddresses(v view.View) []string {
	if svc := view.Named[*corev1.Service](v.Public(), metav1.NamespaceDefault, "kubernetes"); svc != nil {
		return svc.Spec.ClusterIPs
	}
	return nil
}

// isDependency reports whether the destination of c is in the pod's spec or in the cluster, unlike that of a built-in
// check for updates.
func isDependency(v view.View, c graph.Connection) bool {
	isShortName := c.Host != "" && !strings.Contains(c.Host, ".") && !c.Address.IsValid()
	isInCluster := c.Target != (api.Key{}) || isShortName || strings.HasSuffix(c.Host, "."+v.Domain)
	return isInCluster || c.Where != ""
}
