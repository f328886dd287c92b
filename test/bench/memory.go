package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const idlePods = 100

// nodePrograms are the processes that a node runs besides its containers.
var nodePrograms = []string{"trouped", "troupe-keeper", "containerd", shimProgram}

// footprint is the proportional set size (PSS) of some processes, in bytes. A page that n
// processes share counts as 1/n in each, so footprints can be added.
type footprint struct{ total, anonymous int64 }

func (f footprint) String() string {
	return fmt.Sprintf("%d MiB, %d anonymous", f.total>>20, f.anonymous>>20)
}

func footprintOf(b *bench, pids []int) (f footprint) {
	for _, pid := range pids {
		rollup, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
		must.Succeed(b, err)
		for line := range strings.Lines(string(rollup)) {
			fields := strings.Fields(line)
			if sum := map[string]*int64{"Pss:": &f.total, "Pss_Anon:": &f.anonymous}[fields[0]]; sum != nil {
				kib, err := strconv.ParseInt(fields[1], 10, 64)
				must.Succeed(b, err)
				*sum += kib << 10
			}
		}
	}
	return f
}

// nodeFootprint returns the footprint of each of nodePrograms, and their sum.
func nodeFootprint(b *bench, h *lab.Host) (each []footprint, sum footprint) {
	for _, name := range nodePrograms {
		f := footprintOf(b, h.Processes(name))
		each, sum = append(each, f), footprint{sum.total + f.total, sum.anonymous + f.anonymous}
	}
	return each, sum
}

// podMemory measures the memory of a single-node cluster that runs idle pods, beside the same
// node without pods.
func podMemory(b *bench) {
	h := lab.Start(b, lab.Options{})
	empty, emptyNode := nodeFootprint(b, h)
	h.LoadImages("troupe-test")
	agent := []int{h.PID()}
	before := cpu(b, agent)
	_, err := h.Client().AppsV1().Deployments("default").Create(context.Background(), deployment("idle", idlePods, spec()), metav1.CreateOptions{})
	must.Succeed(b, err)
	h.Troupe("rollout", "status", "deployment", "idle", "--timeout=5m")
	starting := cpu(b, agent) - before
	findPrograms(b, h, idlePods, shimProgram)
	full, fullNode := nodeFootprint(b, h)
	before = cpu(b, agent)
	time.Sleep(idleSpan)
	idle := cpu(b, agent) - before
	_, idleNode := nodeFootprint(b, h)

	add := func(what string, ours, beside footprint) {
		b.add(figure{what: what, ours: ours.String(), baseline: "no pods: " + beside.String()})
	}
	add(fmt.Sprintf("%d pods, just Ready: PSS of the node", idlePods), fullNode, emptyNode)
	for i, name := range nodePrograms {
		add("  "+name, full[i], empty[i])
	}
	add(fmt.Sprint("  the node after ", idleSpan, " idle"), idleNode, emptyNode)
	b.add(figure{what: "  the agent's CPU time to start them", ours: round(starting)})
	b.add(figure{what: "  the agent, idle: of a core", ours: fmt.Sprintf("%.2f %%", 100*idle.Seconds()/idleSpan.Seconds())})
	b.profile(h, "idle-pods", "heap")()
}
