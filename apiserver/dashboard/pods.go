package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// resources is an amount of CPU, in nanocores, and of memory, in bytes.
type resources struct{ cpu, memory int64 }

// podUsage holds the usage of the pods whose nodes responded.
type podUsage map[types.UID]resources

// queryPodUsage returns the current usage of pods, which it queries from their nodes.
func (p *Page) queryPodUsage(ctx context.Context, pods []*corev1.Pod) podUsage {
	var nodes []*corev1.Node
	seen := map[string]bool{"": true} // skips unscheduled pods
	for _, o := range pods {
		if name := o.Spec.NodeName; !seen[name] {
			seen[name] = true
			if n := p.nodeToQuery(name); n != nil {
				nodes = append(nodes, n)
			}
		}
	}
	byNode := p.usage(ctx, nodes)
	all := podUsage{}
	for _, o := range pods {
		if node := byNode[o.Spec.NodeName]; node != nil {
			for _, c := range node.Pods[o.UID].Containers {
				all[o.UID] = resources{all[o.UID].cpu + c.CPU, all[o.UID].memory + c.Memory}
			}
		}
	}
	return all
}

// cells returns the total usage of pods, or empty cells if none of them was measured.
func (u podUsage) cells(pods ...*corev1.Pod) (cpu, memory cell) {
	var sum resources
	measured := false
	for _, o := range pods {
		if one, ok := u[o.UID]; ok {
			sum.cpu += one.cpu
			sum.memory += one.memory
			measured = true
		}
	}
	if !measured {
		return cell{}, cell{}
	}
	return cell{Text: formatCores(sum.cpu)}, cell{Text: formatBytes(sum.memory)}
}

// usageFacts returns the total usage of pods, for an object's page.
func (p *Page) usageFacts(ctx context.Context, pods ...*corev1.Pod) (all facts) {
	if cpu, memory := p.queryPodUsage(ctx, pods).cells(pods...); cpu.Text != "" {
		all.add("Usage", cell{Text: cpu.Text + " CPU, " + memory.Text + " of memory"})
	}
	return all
}

func restarts(o *corev1.Pod) (n int32) {
	for i := range o.Status.InitContainerStatuses {
		n += o.Status.InitContainerStatuses[i].RestartCount
	}
	for i := range o.Status.ContainerStatuses {
		n += o.Status.ContainerStatuses[i].RestartCount
	}
	return n
}

func podColumns() []column {
	return []column{
		{Name: "Name", Sort: "name"},
		{Name: "State", Sort: "state", Class: "status"},
		{Name: "Restarts", Sort: "restarts", Class: "number"},
		{Name: "CPU", Sort: "cpu", Class: "number"},
		{Name: "Memory", Sort: "memory", Class: "number"},
		{Name: "Node", Sort: "machine"},
		{Name: "Age", Sort: "age", Class: "number"},
		{Name: "Logs", Class: "action"},
	}
}

// podRows returns the rows for [podColumns].
func (p *Page) podRows(ctx context.Context, pods []*corev1.Pod) (rows [][]cell) {
	states, usage := statesOf(ctx, p, pods), p.queryPodUsage(ctx, pods)
	for i, o := range pods {
		cpu, memory := usage.cells(o)
		rows = append(rows, []cell{
			nameCell(o), stateCell(states[i]),
			{Text: formatInt(int(restarts(o)))},
			cpu, memory,
			p.nodeCell(o.Spec.NodeName),
			{Text: age(o.CreationTimestamp.Time)},
			p.logsCell(o, ""),
		})
	}
	return rows
}

func (p *Page) listPods(r *http.Request) view {
	params, ctx := r.URL.Query(), r.Context()
	search := p.parseSearch(params.Get("q"))
	order := strings.TrimPrefix(params.Get("sort"), "-") // the column, without the sign for descending
	records := p.Hub.List(podResource, search.namespace)
	if search.node != "" {
		records = p.Hub.Index(api.OnNode(search.node), podResource)
	}
	pods := slices.DeleteFunc(journal.DecodeAllOrSkip[*corev1.Pod](records), func(o *corev1.Pod) bool {
		otherNamespace := search.namespace != "" && search.namespace != o.Namespace
		return otherNamespace || !search.matchesLabels(o)
	})
	// States and usage are expensive, so they are fetched for all pods only to sort or filter by them.
	states := map[*corev1.Pod]state{}
	if order == "state" || filtersByVerdict(search.words) {
		for i, s := range triage(ctx, p, pods) {
			states[pods[i]] = s
		}
	}
	pods = slices.DeleteFunc(pods, func(o *corev1.Pod) bool {
		s := states[o]
		verdict := verdictWord(s.Level)
		if s.Word == unknownWord {
			verdict = s.Word
		}
		return len(search.words) > 0 && !matches(search.words, o.Namespace+"/"+o.Name, o.Spec.NodeName, phaseOf(o).Word, string(s.Level), verdict)
	})
	var usage podUsage
	if order == "cpu" || order == "memory" {
		usage = p.queryPodUsage(ctx, pods)
	}
	t := table{Caption: "Pods", Empty: noneFound("pods", params.Get("q")), Columns: podColumns()}
	sortRows(params, t.Columns, pods, map[string]func(a, b *corev1.Pod) int{
		"name":     compareBy((*corev1.Pod).GetName),
		"state":    compareBy(func(o *corev1.Pod) int { return -severityRank(states[o].Level) }),
		"restarts": compareBy(restarts),
		"cpu":      compareBy(func(o *corev1.Pod) int64 { return usage[o.UID].cpu }),
		"memory":   compareBy(func(o *corev1.Pod) int64 { return usage[o.UID].memory }),
		"machine":  compareBy(func(o *corev1.Pod) string { return o.Spec.NodeName }),
		"age":      func(a, b *corev1.Pod) int { return b.CreationTimestamp.Compare(a.CreationTimestamp.Time) },
	})
	shown, pages := paginate(podResource, params, pods)
	t.Rows = p.podRows(ctx, shown)
	return view{"list", "Pods", list{
		Search: params.Get("q"), Sort: params.Get("sort"), Hint: "name, state, ns:NAMESPACE, on:NODE or label=value", Table: t, Pages: pages,
	}}
}

// describePod adds a pod's placement, usage and containers to its page.
func (p *Page) describePod(ctx context.Context, v *object, o *corev1.Pod, why *messages.Reason) {
	v.Logs = p.logsCell(o, "").Link
	v.Facts.add("Node", p.nodeCell(o.Spec.NodeName))
	v.Facts.add("Address", cell{Text: podIPs(o)})
	v.Facts = append(v.Facts, p.usageFacts(ctx, o)...)
	v.Facts.add("PVCs", p.references(api.ClaimsOf(o))...)
	v.Facts.add("Host paths", p.hostPathItems(o)...)
	v.Tables = append(v.Tables, p.containers(o, why))
	if n := p.nodeToQuery(o.Spec.NodeName); n != nil && nodecondition.IsReady(n) {
		if past, err := p.usageHistory(ctx, n.Name, string(o.UID)); err == nil {
			// The limits are in thousandths: convert them to nanocores and bytes.
			v.Plots = plots(past, totalLimit(o, corev1.ResourceCPU)*1e6, totalLimit(o, corev1.ResourceMemory)/1000)
		}
	}
}

// totalLimit returns the sum of the containers' limits in thousandths, or 0 if one has no limit.
func totalLimit(o *corev1.Pod, resource corev1.ResourceName) (all int64) {
	for _, c := range o.Spec.Containers {
		q, ok := c.Resources.Limits[resource]
		if !ok {
			return 0
		}
		all += q.MilliValue()
	}
	return all
}

// allContainers returns a pod's init, regular and ephemeral containers.
func allContainers(o *corev1.Pod) []corev1.Container {
	all := slices.Concat(o.Spec.InitContainers, o.Spec.Containers)
	for _, c := range o.Spec.EphemeralContainers {
		all = append(all, corev1.Container(c.EphemeralContainerCommon))
	}
	return all
}

// containerStatus returns the zero status for a container that has none yet.
func containerStatus(o *corev1.Pod, name string) corev1.ContainerStatus {
	for _, c := range slices.Concat(o.Status.InitContainerStatuses, o.Status.ContainerStatuses, o.Status.EphemeralContainerStatuses) {
		if c.Name == name {
			return c
		}
	}
	return corev1.ContainerStatus{}
}

// containers returns the table of a pod's containers. explanation is the pod's diagnosis from "troupe why". Only the
// containers among its causes are marked as failing.
func (p *Page) containers(o *corev1.Pod, explanation *messages.Reason) table {
	t := table{Caption: "Containers", Columns: []column{{Name: "Name"}, {Name: "State", Class: "status"}, {Name: "Restarts", Class: "number"}, {Name: "Image", Class: "text"}, {Name: "Logs", Class: "action"}}}
	for _, spec := range allContainers(o) {
		c := containerStatus(o, spec.Name)
		s := containerPhase(c)
		s.Why = masking.For(p.Hub.view, api.KeyOf(o)).Text(s.Why)
		if i := slices.IndexFunc(explanation.Causes, func(r *messages.Reason) bool { return why.IsOfContainer(spec.Name, r) }); i >= 0 {
			verdict := verdictOf(explanation.Causes[i])
			s.Level = verdict.Level
			if s.Word == running {
				s.Word = verdict.Word
			}
		}
		t.Rows = append(t.Rows, []cell{{Text: spec.Name}, stateCell(s), {Text: formatInt(int(c.RestartCount))}, {Text: spec.Image}, p.logsCell(o, spec.Name)})
	}
	return t
}

// containerPhase is [phaseOf] for a container.
func containerPhase(c corev1.ContainerStatus) state {
	s := state{Level: levelBusy, Word: "Waiting"}
	exit := c.LastTerminationState.Terminated
	switch now := c.State; {
	case now.Running != nil && c.Ready:
		s = state{Level: levelGood, Word: running}
	case now.Running != nil:
		s.Word = "Not ready"
	case now.Terminated != nil && now.Terminated.ExitCode == 0:
		return state{Level: levelDone, Word: "Completed"}
	case now.Terminated != nil:
		s = state{Level: levelDone, Word: "Exited"}
		exit = now.Terminated
	case now.Waiting != nil && now.Waiting.Reason != "":
		s.Word = now.Waiting.Reason
	}
	if exit != nil {
		s.Why = fmt.Sprintf("exited with code %d", exit.ExitCode)
		if exit.Reason != "" && exit.Reason != "Error" && exit.Reason != "Completed" {
			s.Why += " (" + exit.Reason + ")"
		}
		if !exit.FinishedAt.IsZero() {
			s.Why += ", " + age(exit.FinishedAt.Time) + " ago"
		}
		if exit.Message != "" {
			s.Why += ": " + exit.Message
		}
	}
	return s
}

// podIPs lists a pod's addresses.
func podIPs(p *corev1.Pod) string {
	if len(p.Status.PodIPs) < 2 {
		return p.Status.PodIP
	}
	return p.Status.PodIPs[0].IP + ", " + p.Status.PodIPs[1].IP
}
