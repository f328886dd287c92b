package dashboard

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
)

// workload holds the pod counts of a kind that maintains a number of pods.
type workload struct{ ready, desired int32 }

func workloadOf(o api.Object) (w workload) {
	switch o := o.(type) {
	case *appsv1.Deployment:
		w = workload{o.Status.ReadyReplicas, ptr.Deref(o.Spec.Replicas, 1)}
	case *appsv1.ReplicaSet:
		w = workload{o.Status.ReadyReplicas, ptr.Deref(o.Spec.Replicas, 1)}
	case *appsv1.StatefulSet:
		w = workload{o.Status.ReadyReplicas, ptr.Deref(o.Spec.Replicas, 1)}
	case *appsv1.DaemonSet:
		w = workload{o.Status.NumberReady, o.Status.DesiredNumberScheduled}
	case *corev1.ReplicationController:
		w = workload{o.Status.ReadyReplicas, ptr.Deref(o.Spec.Replicas, 1)}
	}
	if sleep.Asleep(o) {
		w.ready = 0 // the status keeps its last values
	}
	return w
}

func (w workload) readiness() cell { return cell{Text: fmt.Sprintf("%d of %d", w.ready, w.desired)} }

func images[T api.Object](o T) (all []string) {
	if template := graph.Template(o); template != nil {
		for _, c := range template.Spec.Containers {
			if !slices.Contains(all, c.Image) {
				all = append(all, c.Image)
			}
		}
	}
	return all
}

// usageCells returns the CPU and memory cells of each workload.
func usageCells[T api.Object](ctx context.Context, p *Page, workloads []T) [][]cell {
	pods := make([][]*corev1.Pod, len(workloads))
	for i, o := range workloads {
		pods[i] = graph.Pods(p.Hub.view, o)
	}
	usage := p.queryPodUsage(ctx, slices.Concat(pods...))
	cells := make([][]cell, len(workloads))
	for i := range workloads {
		cpu, memory := usage.cells(pods[i]...)
		cells[i] = []cell{cpu, memory}
	}
	return cells
}

// workloads lists any kind that maintains a number of pods.
func (p *Page) workloads() listing[api.Object] {
	return listing[api.Object]{
		columns:    []column{{Name: "Ready", Class: "number"}, {Name: "CPU", Class: "number"}, {Name: "Memory", Class: "number"}, {Name: "Images"}},
		searchable: images[api.Object], hint: "image",
		cells: func(ctx context.Context, shown []api.Object) [][]cell {
			rows := usageCells(ctx, p, shown)
			for i, o := range shown {
				cpu, memory := rows[i][0], rows[i][1]
				rows[i] = []cell{workloadOf(o).readiness(), cpu, memory, textItems(images(o))}
			}
			return rows
		},
	}
}

func (p *Page) jobs() listing[*batchv1.Job] {
	return listing[*batchv1.Job]{
		columns:    []column{{Name: "Completions", Class: "number"}, {Name: "Duration", Class: "number"}, {Name: "CPU", Class: "number"}, {Name: "Memory", Class: "number"}, {Name: "Images"}},
		searchable: images[*batchv1.Job], hint: "image",
		cells: func(ctx context.Context, shown []*batchv1.Job) [][]cell {
			rows := usageCells(ctx, p, shown)
			for i, job := range shown {
				cpu, memory := rows[i][0], rows[i][1]
				rows[i] = []cell{completions(job), runTime(job), cpu, memory, textItems(images(job))}
			}
			return rows
		},
	}
}

func completions(job *batchv1.Job) cell {
	return cell{Text: fmt.Sprintf("%d of %d", job.Status.Succeeded, ptr.Deref(job.Spec.Completions, 1))}
}

func runTime(job *batchv1.Job) cell {
	if job.Status.StartTime == nil {
		return cell{}
	}
	end := time.Now()
	for _, c := range job.Status.Conditions {
		if c.Status == corev1.ConditionTrue && slices.Contains([]batchv1.JobConditionType{batchv1.JobComplete, batchv1.JobFailed, batchv1.JobSuspended}, c.Type) {
			end = c.LastTransitionTime.Time
		}
	}
	return cell{Text: duration.HumanDuration(max(0, end.Sub(job.Status.StartTime.Time)))}
}

func cronJobs() listing[*batchv1.CronJob] {
	return listing[*batchv1.CronJob]{
		columns:    []column{{Name: "Schedule", Class: "nowrap"}, {Name: "Active", Class: "number"}, {Name: "Last run", Class: "number"}, {Name: "Last success", Class: "number"}, {Name: "Images"}},
		searchable: images[*batchv1.CronJob], hint: "image",
		cells: func(_ context.Context, shown []*batchv1.CronJob) (rows [][]cell) {
			for _, o := range shown {
				rows = append(rows, []cell{schedule(o), {Text: formatInt(len(o.Status.Active))}, lastTime(o.Status.LastScheduleTime), lastTime(o.Status.LastSuccessfulTime), textItems(images(o))})
			}
			return rows
		},
	}
}

func schedule(o *batchv1.CronJob) cell {
	return cell{Text: o.Spec.Schedule, More: ptr.Deref(o.Spec.TimeZone, "")}
}

func lastTime(t *metav1.Time) cell {
	if t.IsZero() {
		return cell{Text: "never"}
	}
	return cell{Text: age(t.Time) + " ago"}
}

// describeWorkload adds a workload's progress, usage, URLs, Services and PVCs to its page.
func (p *Page) describeWorkload(ctx context.Context, v *object, o api.Object) {
	w, pods := workloadOf(o), graph.Pods(p.Hub.view, o)
	switch o := o.(type) {
	case *batchv1.Job:
		v.Facts.add("Completions", completions(o))
		v.Facts.add("Duration", runTime(o))
	case *batchv1.CronJob:
		v.Facts.add("Schedule", schedule(o))
		v.Facts.add("Last run", lastTime(o.Status.LastScheduleTime))
		v.Facts.add("Last success", lastTime(o.Status.LastSuccessfulTime))
	default:
		v.Facts.add("Ready pods", w.readiness())
	}
	if sleep.After(o) > 0 {
		v.Facts.add("Sleeps after", cell{Text: o.GetAnnotations()[sleep.AfterAnnotation] + " without a connection"})
	}
	if d, ok := o.(*appsv1.Deployment); ok {
		v.Facts.add("Strategy", cell{Text: string(d.Spec.Strategy.Type)})
	}
	v.Facts = append(v.Facts, p.usageFacts(ctx, pods...)...)
	v.Facts.add("Images", textItems(images(o)))
	services := graph.Sources(p.Hub.view, o)
	v.Facts.add("URLs", p.urlsOf(services)...)
	v.Facts.add("Routes", p.references(p.routesTo(services))...)
	v.Facts.add("Services", p.references(services)...)
	v.Facts.add("PVCs", p.references(p.claimsOf(o))...)
	v.Facts.add("Host paths", p.hostPathItems(o)...)
}

// routesTo returns the Ingresses and routes that send requests to any of services, which must exist.
func (p *Page) routesTo(services []api.Key) (routes []api.Key) {
	for _, key := range services {
		routes = append(routes, graph.Sources(p.Hub.view, p.getObject(key))...)
	}
	return distinctKeys(routes)
}

// claimsOf returns the PVCs of a workload's template and of its pods, and those that a StatefulSet has retained.
func (p *Page) claimsOf(o api.Object) []api.Key {
	claims := graph.Targets(p.Hub.view, o, graph.Mounts)
	for _, pod := range graph.Pods(p.Hub.view, o) {
		claims = append(claims, api.ClaimsOf(pod)...)
	}
	if set, ok := o.(*appsv1.StatefulSet); ok && len(set.Spec.VolumeClaimTemplates) > 0 {
		for _, r := range p.Hub.List(api.Claims, set.Namespace) {
			if isGeneratedClaim(r.Key.Name, set) {
				claims = append(claims, r.Key)
			}
		}
	}
	return distinctKeys(claims)
}

// isGeneratedClaim reports whether a PVC's name has the form TEMPLATE-STATEFULSET-ORDINAL.
func isGeneratedClaim(name string, set *appsv1.StatefulSet) bool {
	return slices.ContainsFunc(set.Spec.VolumeClaimTemplates, func(template corev1.PersistentVolumeClaim) bool {
		ordinal, hasPrefix := strings.CutPrefix(name, template.Name+"-"+set.Name+"-")
		_, err := strconv.ParseUint(ordinal, 10, 32)
		return hasPrefix && err == nil
	})
}
