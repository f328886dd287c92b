package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/forecast"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/apiserver/querygroup"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// nodeSummary is a node with its state and resource usage.
type nodeSummary struct {
	node           *corev1.Node
	state          state // provisional: see [triage]
	warning        state // about memory
	pods           int
	usage          pod.Rates // unknown if Window is 0
	cpuCapacity    int64     // capacity in nanocores
	memoryCapacity int64     // capacity in bytes
	history        *messages.UsagePast
	memoryForecast *forecast.Filling // nil unless memory is forecast to run out
}

// utilization returns the larger of the CPU and memory utilization.
func (m nodeSummary) utilization() float64 {
	if m.usage.Window == 0 || m.cpuCapacity == 0 || m.memoryCapacity == 0 {
		return 0
	}
	return max(float64(m.usage.CPU)/float64(m.cpuCapacity), float64(m.usage.Memory)/float64(m.memoryCapacity))
}

func (m nodeSummary) severity() int {
	return max(severityRank(m.state.Level), severityRank(m.warning.Level))
}

// withWarning returns the more severe of s and the node's memory warning.
func (m nodeSummary) withWarning(s state) state {
	if severityRank(m.warning.Level) > severityRank(s.Level) {
		return m.warning
	}
	return s
}

// summarizeNodes collects the nodes' state, usage and usage history, and forecasts their memory use.
func (p *Page) summarizeNodes(ctx context.Context, nodes []*corev1.Node) []nodeSummary {
	var usage map[string]*pod.Usage
	var queries querygroup.Group
	queries.Go(func() { usage = p.usage(ctx, nodes) })
	var names []string
	for _, n := range nodes {
		if nodecondition.IsReady(n) {
			names = append(names, n.Name)
		}
	}
	histories := queryNodes(names, func(node string) (*messages.UsagePast, error) { return p.usageHistory(ctx, node, "") })
	states := triage(ctx, p, nodes)
	queries.Wait()
	all := make([]nodeSummary, 0, len(nodes))
	for i, n := range nodes {
		summary := nodeSummary{
			node: n, state: states[i], pods: len(p.Hub.Index(api.OnNode(n.Name), "pods")),
			cpuCapacity: n.Status.Capacity.Cpu().MilliValue() * 1e6, memoryCapacity: n.Status.Capacity.Memory().Value(),
		}
		if u := usage[n.Name]; u != nil {
			summary.usage = u.Node
		}
		summary.history = histories[n.Name]
		if f, ok := forecast.Memory(summary.history, summary.memoryCapacity); ok {
			summary.memoryForecast = &f
		}
		summary.warning = p.memoryState(summary)
		all = append(all, summary)
	}
	return all
}

// criticalTimeToFull is the time to memory exhaustion below which a node needs immediate attention.
const criticalTimeToFull = 30 * time.Minute

// memoryWarnings returns the nodes that are low on memory or will be soon.
func memoryWarnings(summaries []nodeSummary) (all []problem) {
	for _, m := range summaries {
		if m.warning.needsAttention() {
			all = append(all, problem{State: m.warning, Name: m.node.Name, Kind: "Node", Link: linkTo(api.KeyOf(m.node))})
		}
	}
	return all
}

// memoryState returns a node's memory warning, or the zero state.
func (p *Page) memoryState(m nodeSummary) state {
	b := usageBar(m.usage.Memory, m.memoryCapacity, "") // only for its level
	switch {
	case m.memoryForecast != nil:
		s := state{Level: levelPoor, Word: "Memory filling up", Why: m.memoryForecast.String() + p.growthCause(m)}
		if m.memoryForecast.In < criticalTimeToFull {
			s.Level = levelBad
		}
		return s
	case b != nil && m.usage.Window > 0 && b.Level != levelGood:
		return state{Level: b.Level, Word: "Low memory", Why: fmt.Sprintf("%s of %s used", formatBytes(m.usage.Memory), formatBytes(m.memoryCapacity))}
	}
	return state{}
}

// growthCause returns a clause that names the pod behind a node's memory growth.
func (p *Page) growthCause(m nodeSummary) string {
	for _, g := range m.history.GetGrowing() {
		smallShare := g.Bytes < m.memoryForecast.Grew/4
		likelyLeak := g.Steady && g.Bytes >= m.memoryCapacity/100
		if smallShare && !likelyLeak {
			continue
		}
		for _, o := range journal.IndexOrSkip[*corev1.Pod](p.Hub, api.OnNode(m.node.Name)) {
			if string(o.UID) == g.PodUid {
				return fmt.Sprintf("; pod %s in %s grew by %s", o.Name, o.Namespace, formatBytes(g.Bytes))
			}
		}
	}
	return "; no pod accounts for much of the growth"
}

func nodeColumns() []column {
	return []column{
		{Name: "Name", Sort: "name"},
		{Name: "State", Sort: "state", Class: "status"},
		{Name: "CPU", Sort: "cpu", Class: "number"},
		{Name: "Memory", Sort: "memory", Class: "number"},
		{Name: "Disk", Class: "number"},
		{Name: "Pods", Sort: "pods", Class: "number"},
		{Name: "Version"},
		{Name: "Age", Sort: "age", Class: "number"},
	}
}

// nodeRows returns the rows for [nodeColumns].
func (p *Page) nodeRows(ctx context.Context, summaries []nodeSummary) (rows [][]cell) {
	nodes := make([]*corev1.Node, len(summaries))
	for i, m := range summaries {
		nodes[i] = m.node
	}
	var disks map[string]container.Disk
	var queries querygroup.Group
	queries.Go(func() { disks = p.disks(ctx, nodes) })
	states := statesOf(ctx, p, nodes)
	queries.Wait()
	for i, m := range summaries {
		rows = append(rows, m.row(states[i], disks[m.node.Name]))
	}
	return rows
}

// disks returns the disks of the nodes that respond in time, by node. A node with a full disk may not be Ready.
func (p *Page) disks(ctx context.Context, nodes []*corev1.Node) map[string]container.Disk {
	var names []string
	for _, n := range nodes {
		if p.Disk != nil && !nodecondition.IsUnreachable(n) {
			names = append(names, n.Name)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	return queryNodes(names, func(node string) (container.Disk, error) { return p.Disk(ctx, node) })
}

// diskCell shows the usage of a disk. Space that is reserved for root counts as used.
func diskCell(d container.Disk) cell {
	if d.Size == 0 {
		return cell{Text: "unknown"}
	}
	used := d.Size - d.Free
	return cell{Bar: usageBar(used, d.Size, formatBytes(used)+" of "+formatBytes(d.Size))}
}

func (m nodeSummary) row(s state, disk container.Disk) []cell {
	cpu, memory := cell{Text: "unknown"}, cell{Text: "unknown"}
	if m.usage.Window > 0 {
		cpu = cell{
			Plot: newPlot("CPU", m.history.GetTimes(), m.history.GetNanocores(), m.cpuCapacity, formatCores, cpuBar),
			Bar:  cpuBar(m.usage.CPU, m.cpuCapacity, formatCores(m.usage.CPU)+" of "+formatCores(m.cpuCapacity)),
		}
		memory = cell{
			Plot: newPlot("Memory", m.history.GetTimes(), m.history.GetMemory(), m.memoryCapacity, formatBytes, usageBar),
			Bar:  usageBar(m.usage.Memory, m.memoryCapacity, formatBytes(m.usage.Memory)+" of "+formatBytes(m.memoryCapacity)),
		}
	}
	version := strings.TrimPrefix(m.node.Status.NodeInfo.KubeletVersion, "v")
	return []cell{
		{Text: m.node.Name, Link: linkTo(api.KeyOf(m.node))},
		stateCell(m.withWarning(s)),
		cpu, memory, diskCell(disk),
		{Text: formatInt(m.pods), Link: pageURL("pods", "q", "on:"+m.node.Name)},
		{Text: version},
		{Text: age(m.node.CreationTimestamp.Time)},
	}
}

// listNodes builds the Nodes page.
func (p *Page) listNodes(r *http.Request) view {
	params := r.URL.Query()
	search := searchWords(params.Get("q"))
	var nodes []*corev1.Node
	for _, n := range journal.ListOrSkip[*corev1.Node](p.Hub, "") {
		if matches(search, n.Name, phaseOf(n).Word) {
			nodes = append(nodes, n)
		}
	}
	summaries := p.summarizeNodes(r.Context(), nodes)
	t := table{Caption: "Nodes", Columns: nodeColumns(), Empty: "No matching nodes."}
	sortRows(params, t.Columns, summaries, map[string]func(a, b nodeSummary) int{
		"name":   compareBy(func(m nodeSummary) string { return m.node.Name }),
		"state":  compareBy(func(m nodeSummary) int { return -m.severity() }),
		"cpu":    compareBy(func(m nodeSummary) int64 { return m.usage.CPU }),
		"memory": compareBy(func(m nodeSummary) int64 { return m.usage.Memory }),
		"pods":   compareBy(func(m nodeSummary) int { return m.pods }),
		"age":    func(a, b nodeSummary) int { return b.node.CreationTimestamp.Compare(a.node.CreationTimestamp.Time) },
	})
	shown, pages := paginate("nodes", params, summaries)
	t.Rows = p.nodeRows(r.Context(), shown)
	return view{"list", "Nodes", list{Search: params.Get("q"), Sort: params.Get("sort"), Hint: "name or state", Table: t, Pages: pages}}
}

// describeNode adds a node's system, usage and pods to its page.
func (p *Page) describeNode(ctx context.Context, v *object, n *corev1.Node) {
	m := p.summarizeNodes(ctx, []*corev1.Node{n})[0] // one summary per node
	info := n.Status.NodeInfo
	v.Plots = plots(m.history, m.cpuCapacity, m.memoryCapacity)
	v.State = m.withWarning(v.State)
	v.Warning = m.warning.Why
	for _, a := range n.Status.Addresses {
		if a.Type == corev1.NodeInternalIP {
			v.Facts.add("Address", cell{Text: a.Address})
		}
	}
	v.Facts.add("System", cell{Text: info.OSImage, More: "Linux " + info.KernelVersion + ", " + info.Architecture})
	v.Facts.add("Runtime", cell{Text: info.ContainerRuntimeVersion})
	disk := p.disks(ctx, []*corev1.Node{n})[n.Name]
	usage := diskCell(disk)
	if disk.Size > 0 {
		usage.More = formatBytes(disk.Free) + " free for images and containers"
	}
	v.Facts.add("Disk", usage)
	for _, t := range n.Spec.Taints {
		v.Facts.add("Taint", cell{Text: t.ToString()})
	}
	v.Tables = append(v.Tables, p.relatedTable(ctx, "Pods on this node", p.Hub.Index(api.OnNode(n.Name), podResource)))
}
