package judge

import (
	"cmp"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// A suspicion is a sign of trouble that a working app can have too. The catalog marks its code.

// How long a Job without a deadline is taken to progress: by default, and at least if earlier runs have succeeded.
const (
	defaultRunTime = time.Hour
	minRunTime     = 5 * time.Minute
	runTimeFactor  = 10 // times the longest of those runs
)

// Fails reports whether r or one of its causes is an error, or a warning that is more than a suspicion.
func Fails(r *messages.Reason) bool {
	confirmed := r.Severity == rule.Error || rule.IsProblem(r) && !catalog.Of(r).Suspicion
	return confirmed || slices.ContainsFunc(r.Causes, func(c *messages.Reason) bool {
		return c.Resource != "" && rule.IsProblem(c) || Fails(c) // another object has been weighed already
	})
}

// isHarmless reports whether r, the explanation of o, has only suspicions that the outcome does not bear out.
func isHarmless(v view.View, o api.Object, r *messages.Reason) bool {
	switch o := o.(type) {
	case *corev1.Pod, *batchv1.Job:
		return !Fails(r)
	case *batchv1.CronJob:
		return !Fails(r) && runsProgress(v.Public(), o)
	case *corev1.Service:
		return !Fails(r) || catalog.Of(r).Suspicion && isUnused(v, o)
	}
	// One replaced pod is an incident, and several are a pattern.
	problems := slices.DeleteFunc(slices.Clone(r.Causes), func(c *messages.Reason) bool { return !rule.IsProblem(c) })
	replacedOnce := !rule.IsProblem(r) && len(problems) == 1 && problems[0].Resource == "pods" && problems[0].Code == catalog.PodFailed
	return graph.IsReplicated(o) && !LacksReplicas(o) && (!Fails(r) || replacedOnce)
}

// runsProgress reports whether the active Jobs of cron are within their limits, and will be left to finish.
func runsProgress(v view.View, cron *batchv1.CronJob) bool {
	var usual time.Duration
	for _, job := range graph.Owned[*batchv1.Job](v, cron, "jobs.batch") {
		if end := job.Status.CompletionTime; end != nil {
			usual = max(usual, minRunTime, runTimeFactor*end.Sub(job.CreationTimestamp.Time))
		}
	}
	return !slices.ContainsFunc(cron.Status.Active, func(ref corev1.ObjectReference) bool {
		job := view.Named[*batchv1.Job](v, cron.Namespace, ref.Name)
		return job == nil || cron.Spec.ConcurrencyPolicy == batchv1.ReplaceConcurrent || outlasts(job, cmp.Or(usual, defaultRunTime), v.Now)
	})
}

// outlasts reports whether job has run for longer than limit, and has no deadline that will end it.
func outlasts(job *batchv1.Job, limit time.Duration, now time.Time) bool {
	hasDeadline := job.Spec.ActiveDeadlineSeconds != nil || job.Spec.Template.Spec.ActiveDeadlineSeconds != nil
	return !hasDeadline && now.Sub(cmp.Or(job.Status.StartTime, &job.CreationTimestamp).Time) > limit
}

// maxCheckedClients is how many workloads of a namespace are asked for their connections to a Service.
const maxCheckedClients = 20

// isUnused reports whether nothing shows a need for a Service without endpoints. If no pod could serve it, its
// clients prove no need: the server may be optional, so their own outcome decides.
func isUnused(v view.View, svc *corev1.Service) bool {
	if metav1.GetControllerOfNoCopy(svc) != nil { // such as a database operator's Service for replicas
		return true
	}
	if isPublished(v, svc) {
		return false
	}
	v = v.Optional()
	pods := samplePods(v, svc.Namespace)
	var servers []*corev1.Pod
	for _, p := range pods {
		isNamesake := graph.TopOwner(v, api.KeyOf(p)).Name == svc.Name && p.Spec.RestartPolicy == corev1.RestartPolicyAlways
		if isNamesake && len(graph.Services(v, p)) == 0 {
			return false
		}
		if isNamesake || declaresTargetPort(p, svc) {
			servers = append(servers, p)
		}
	}
	return !hasFailingClient(v, svc, func(client *corev1.Pod) bool {
		return slices.ContainsFunc(servers, func(p *corev1.Pod) bool { return p != client })
	})
}

// IsUntried reports whether a defect of svc has harmed no client, as far as Troupe can tell. Nodes record only the
// TCP connections of pods, so a Service that can have other clients is assumed to have them.
func IsUntried(v view.View, svc *corev1.Service) bool {
	isUnrecorded := func(port corev1.ServicePort) bool { return port.Protocol != corev1.ProtocolTCP }
	if isPublished(v, svc) || slices.ContainsFunc(svc.Spec.Ports, isUnrecorded) {
		return false
	}
	v = v.Optional()
	return connectionsAreKnown(v, svc.Namespace) && !hasFailingClient(v, svc, func(*corev1.Pod) bool { return true })
}

// connectionsAreKnown reports whether [hasFailingClient] sees the connections of every workload in a namespace.
func connectionsAreKnown(v view.View, namespace string) bool {
	isUnknown := func(p *corev1.Pod) bool {
		if p.Status.Phase != corev1.PodRunning || p.DeletionTimestamp != nil {
			return false
		}
		activity := v.Activity(p)
		return activity == nil || activity.Incomplete
	}
	pods := samplePods(v, namespace)
	return v.NeedList("pods", namespace) && len(pods) <= maxCheckedClients && !slices.ContainsFunc(pods, isUnknown)
}

// isPublished reports whether svc has a route, or an address for clients outside the cluster.
func isPublished(v view.View, svc *corev1.Service) bool {
	return ingressnet.IsExposed(svc) || api.KeyOf(svc) == ingressnet.Service || len(graph.Sources(v, svc)) > 0
}

// hasFailingClient reports whether a relevant pod in the namespace of svc has failed to connect to svc.
func hasFailingClient(v view.View, svc *corev1.Service, isRelevant func(*corev1.Pod) bool) bool {
	pods := samplePods(v, svc.Namespace)
	failsToConnect := func(c graph.Connection) bool { return c.Failed() && c.Target == api.KeyOf(svc) }
	return slices.ContainsFunc(pods[:min(len(pods), maxCheckedClients)], func(client *corev1.Pod) bool {
		return isRelevant(client) && slices.ContainsFunc(graph.Connections(v, client), failsToConnect)
	})
}

// samplePods returns one pod that has not ended for each workload of a namespace, and those without a workload.
func samplePods(v view.View, namespace string) []*corev1.Pod {
	type samplesIn string
	return view.Once(v, samplesIn(namespace), func() (pods []*corev1.Pod) {
		seen := map[api.Key]bool{}
		for _, p := range view.AllOf[*corev1.Pod](v, namespace) {
			if owner := graph.TopOwner(v, api.KeyOf(p)); !seen[owner] && !api.Ended(p.Status.Phase) {
				seen[owner] = true
				pods = append(pods, p)
			}
		}
		return pods
	})
}

func declaresTargetPort(p *corev1.Pod, svc *corev1.Service) bool {
	return slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(declared corev1.ContainerPort) bool {
			return slices.ContainsFunc(svc.Spec.Ports, func(port corev1.ServicePort) bool {
				return port.TargetPort.IntVal == declared.ContainerPort || port.TargetPort.String() == declared.Name
			})
		})
	})
}
