package scrape

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"

	clientset "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kube-state-metrics/v2/pkg/builder"
	"k8s.io/kube-state-metrics/v2/pkg/metric"
	generator "k8s.io/kube-state-metrics/v2/pkg/metric_generator"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// states shows each object as kube-state-metrics does, by that program's own code,
// from this machine's replica. Nothing is kept between two readers.
type states struct {
	replica func() *journal.Hub
	kinds   func() []described
	places  chan struct{} // for those who read at the same time
}

// described is what is said of each object of a resource.
type described struct {
	resource string // as the journal has it
	families []generator.FamilyGenerator
}

// readersOfStates are few: the page has thousands of lines for each thousand pods.
const readersOfStates = 2

func newStates(replica func() *journal.Hub) *states {
	return &states{replica: replica, kinds: sync.OnceValue(describe), places: make(chan struct{}, readersOfStates)}
}

// describe is what kube-state-metrics has to say of the kinds that there are.
func describe() (all []described) {
	for _, k := range api.Kinds() {
		b := builder.NewBuilder()
		b.WithFamilyGeneratorFilter(generator.NewCompositeFamilyGeneratorFilter())
		if b.WithEnabledResources([]string{k.Resource}) != nil {
			continue // it says nothing of them
		}
		b.WithGenerateStoresFunc(func(families []generator.FamilyGenerator, of any, _ func(clientset.Interface, string, string) cache.ListerWatcher, _ bool, _ int64) []cache.Store {
			d := described{resource: k.GroupResource().String()}
			for _, f := range families {
				if !f.OptIn {
					d.families = append(d.families, f)
				}
			}
			if fmt.Sprintf("%T", of) == fmt.Sprintf("%T", k.New()) { // and not one of another group or version
				all = append(all, d)
			}
			return nil
		})
		b.BuildStores()
	}
	return all
}

// ServeHTTP implements [http.Handler].
func (s *states) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	select {
	case s.places <- struct{}{}:
		defer func() { <-s.places }()
	default:
		http.Error(w, fmt.Sprintf("%d other clients are already reading this endpoint: try again", readersOfStates), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	packed := strings.Contains(r.Header.Get("Accept-Encoding"), "gzip")
	if packed {
		w.Header().Set("Content-Encoding", "gzip")
	}
	state := s.replica().Snapshot()
	p := newPacker()
	for _, k := range s.kinds() {
		sheets, err := k.write(r.Context(), p, state.List(k.resource, ""))
		for i := 0; i < len(sheets) && err == nil; i++ {
			err = sheets[i].send(w, p, packed)
		}
		if err != nil {
			panic(http.ErrAbortHandler) // a part of the page must not pass for all of it
		}
	}
}

// write writes a sheet for each family, for the format wants all samples of one name
// together. The objects are looked at once, and not kept: there may be many that nobody
// else looks at.
func (k described) write(ctx context.Context, p *packer, records []*journal.Record) ([]sheet, error) {
	sheets := make([]sheet, len(k.families))
	for i, f := range k.families {
		sheets[i].text = append(sheets[i].text, head(f)...)
	}
	for _, r := range records {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		o, err := r.Peek()
		if err != nil {
			continue // whoever acts on it says so
		}
		for i := range k.families {
			sheets[i].text = k.families[i].Generate(o).AppendBytes(sheets[i].text)
			if err := sheets[i].fold(p); err != nil {
				return nil, err
			}
		}
	}
	return sheets, nil
}

var escaped = strings.NewReplacer(`\`, `\\`, "\n", `\n`)

// head is a family's, without the types that OpenMetrics alone has.
func head(f generator.FamilyGenerator) string {
	kind := f.Type
	if kind != metric.Counter {
		kind = metric.Gauge
	}
	return fmt.Sprintf("# HELP %s %s\n# TYPE %[1]s %[3]s\n", f.Name, escaped.Replace(f.Help), kind)
}
