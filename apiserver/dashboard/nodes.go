package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/forecast"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// machine is a node with what runs on it.
type machine struct {
	node    *corev1.Node
	state   state // provisional: see [triage]
	warning state // about memory
	pods    int
	usage   pod.Rates // no window: not known
	cpu     int64     // billionths of a core that it has
	memory  int64     // bytes that it has
	past    *messages.UsagePast
	full    *forecast.Filling // of memory; nil: not soon
}

// fullness is the larger share of what is used.
func (m machine) fullness() float64 {
	if m.usage.Window == 0 || m.cpu == 0 || m.memory == 0 {
		return 0
	}
	return max(float64(m.usage.CPU)/float64(m.cpu), float64(m.usage.Memory)/float64(m.memory))
}

func (m machine) severity() int { return max(rank(m.state.Level), rank(m.warning.Level)) }

// withWarning returns the more severe of s and the node's memory warning.
func (m machine) withWarning(s state) state {
	if rank(m.warning.Level) > rank(s.Level) {
		return m.warning
	}
	return s
}

func (p *Page) machines(ctx context.Context, nodes []*corev1.Node) []machine {
	var usage map[string]*pod.Usage
	var asking sync.WaitGroup
	asking.Go(func() { usage = p.usage(ctx, nodes) })
	var names []string
	for _, n := range nodes {
		if liveness.IsReady(n) {
			names = append(names, n.Name)
		}
	}
	pasts := each(names, func(node string) (*messages.UsagePast, error) { return p.past(ctx, node, "") })
	states := triage(ctx, p, nodes)
	asking.Wait()
	all := make([]machine, 0, len(nodes))
	for i, n := range nodes {
		m := machine{
			node: n, state: states[i], pods: len(p.Hub.Index(api.OnNode(n.Name), "pods")),
			cpu: n.Status.Capacity.Cpu().MilliValue() * 1e6, memory: n.Status.Capacity.Memory().Value(),
		}
		if u := usage[n.Name]; u != nil {
			m.usage = u.Node
		}
		m.past = pasts[n.Name]
		if f, ok := forecast.Memory(m.past, m.memory); ok {
			m.full = &f
		}
		m.warning = p.room(m)
		all = append(all, m)
	}
	return all
}

// soon is when a machine whose memory fills up needs somebody at once.
const soon = 30 * time.Minute

// memoryWarnings returns the nodes that are low on memory or will be soon.
func memoryWarnings(machines []machine) (all []problem) {
	for _, m := range machines {
		if m.warning.needsAttention() {
			all = append(all, problem{State: m.warning, Name: m.node.Name, Kind: "Node", Link: linkTo(api.KeyOf(m.node))})
		}
	}
	return all
}

// room says how a machine is off for memory, and who takes it.
func (p *Page) room(m machine) state {
	b := used(m.usage.Memory, m.memory, "")
	switch {
	case m.full != nil:
		s := state{Level: poor, Word: "Memory filling up", Why: m.full.String() + p.growing(m)}
		if m.full.In < soon {
			s.Level = bad
		}
		return s
	case b != nil && m.usage.Window > 0 && b.Level != good:
		return state{Level: b.Level, Word: "Low memory", Why: fmt.Sprintf("%s of %s used", size(m.usage.Memory), size(m.memory))}
	}
	return state{}
}

// growing names the pod that has most to do with it.
func (p *Page) growing(m machine) string {
	for _, g := range m.past.GetGrowing() {
		if g.Bytes < m.full.Grew/4 && (!g.Steady || g.Bytes < m.memory/100) {
			continue
		}
		for _, o := range decoded[*corev1.Pod](p.Hub.Index(api.OnNode(m.node.Name), "pods")) {
			if string(o.UID) == g.PodUid {
				return fmt.Sprintf("; pod %s in %s grew by %s", o.Name, o.Namespace, size(g.Bytes))
			}
		}
	}
	return "; no pod accounts for much of the growth"
}

func machineColumns() []column {
	return []column{
		{Name: "Name", Sort: "name"},
		{Name: "State", Sort: "state", Class: "status"},
		{Name: "CPU", Sort: "cpu", Class: "number"},
		{Name: "Memory", Sort: "memory", Class: "number"},
		{Name: "Pods", Sort: "pods", Class: "number"},
		{Name: "Version"},
		{Name: "Age", Sort: "age", Class: "number"},
	}
}

// machineRows returns the rows for [machineColumns].
func (p *Page) machineRows(ctx context.Context, machines []machine) (rows [][]cell) {
	nodes := make([]*corev1.Node, len(machines))
	for i, m := range machines {
		nodes[i] = m.node
	}
	for i, s := range statesOf(ctx, p, nodes) {
		rows = append(rows, machines[i].row(s))
	}
	return rows
}

func (m machine) row(s state) []cell {
	cpu, memory := cell{Text: "unknown"}, cell{Text: "unknown"}
	if m.usage.Window > 0 {
		cpu = cell{
			Plot: draw("CPU", m.past.GetTimes(), m.past.GetNanocores(), m.cpu, cores, busyCPU),
			Bar:  busyCPU(m.usage.CPU, m.cpu, cores(m.usage.CPU)+" of "+cores(m.cpu)),
		}
		memory = cell{
			Plot: draw("Memory", m.past.GetTimes(), m.past.GetMemory(), m.memory, size, used),
			Bar:  used(m.usage.Memory, m.memory, size(m.usage.Memory)+" of "+size(m.memory)),
		}
	}
	version := strings.TrimPrefix(m.node.Status.NodeInfo.KubeletVersion, "v")
	return []cell{
		{Text: m.node.Name, Link: linkTo(api.KeyOf(m.node))},
		stateCell(m.withWarning(s)),
		cpu, memory,
		{Text: number(m.pods), Link: query("pods", "q", "on:"+m.node.Name)},
		{Text: version},
		{Text: age(m.node.CreationTimestamp.Time)},
	}
}

// listMachines is the page of all of them.
func (p *Page) listMachines(r *http.Request) view {
	asked := r.URL.Query()
	search := words(asked.Get("q"))
	var nodes []*corev1.Node
	for _, n := range decoded[*corev1.Node](p.Hub.List("nodes", "")) {
		if matches(search, n.Name, phaseOf(n).Word) {
			nodes = append(nodes, n)
		}
	}
	machines := p.machines(r.Context(), nodes)
	t := table{Caption: "Nodes", Columns: machineColumns(), Empty: "No matching nodes."}
	ordered(asked, t.Columns, machines, map[string]func(a, b machine) int{
		"name":   by(func(m machine) string { return m.node.Name }),
		"state":  by(func(m machine) int { return -m.severity() }),
		"cpu":    by(func(m machine) int64 { return m.usage.CPU }),
		"memory": by(func(m machine) int64 { return m.usage.Memory }),
		"pods":   by(func(m machine) int { return m.pods }),
		"age":    func(a, b machine) int { return b.node.CreationTimestamp.Compare(a.node.CreationTimestamp.Time) },
	})
	shown, pages := cut("nodes", asked, machines)
	t.Rows = p.machineRows(r.Context(), shown)
	return view{"list", "Nodes", list{Search: asked.Get("q"), Sort: asked.Get("sort"), Hint: "name or state", Table: t, Pages: pages}}
}

// describeNode adds a node's system, usage and pods to its page.
func (p *Page) describeNode(ctx context.Context, v *object, n *corev1.Node) {
	m, info := p.machines(ctx, []*corev1.Node{n})[0], n.Status.NodeInfo
	v.Plots = plots(m.past, m.cpu, m.memory)
	v.State, v.Warning = m.withWarning(v.State), m.warning.Why
	for _, a := range n.Status.Addresses {
		if a.Type == corev1.NodeInternalIP {
			v.Facts.add("Address", cell{Text: a.Address})
		}
	}
	v.Facts.add("System", cell{Text: info.OSImage, More: "Linux " + info.KernelVersion + ", " + info.Architecture})
	v.Facts.add("Runtime", cell{Text: info.ContainerRuntimeVersion})
	for _, t := range n.Spec.Taints {
		v.Facts.add("Taint", cell{Text: t.ToString()})
	}
	v.Tables = append(v.Tables, p.related(ctx, "Pods on this node", p.Hub.Index(api.OnNode(n.Name), podResource)))
}
