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

// states serves object metrics from the local replica, using the generators of kube-state-metrics. It keeps no
// metrics between scrapes.
type states struct {
	replica func() *journal.Hub
	kinds   func() []described
	slots   chan struct{} // limits concurrent scrapes
}

// described holds the metric families of a resource.
type described struct {
	resource string // as in api.Key
	families []generator.FamilyGenerator
}

// maxStateScrapes is low, because the response has thousands of lines per thousand pods.
const maxStateScrapes = 2

func newStates(replica func() *journal.Hub) *states {
	return &states{replica: replica, kinds: sync.OnceValue(describe), slots: make(chan struct{}, maxStateScrapes)}
}

// describe collects the metric families that kube-state-metrics has for the built-in kinds.
func describe() (all []described) {
	for _, k := range api.Kinds() {
		b := builder.NewBuilder()
		b.WithFamilyGeneratorFilter(generator.NewCompositeFamilyGeneratorFilter())
		if b.WithEnabledResources([]string{k.Resource}) != nil {
			continue // kube-state-metrics does not cover this kind
		}
		b.WithGenerateStoresFunc(func(families []generator.FamilyGenerator, of any, _ func(clientset.Interface, string, string) cache.ListerWatcher, _ bool, _ int64) []cache.Store {
			d := described{resource: k.GroupResource().String()}
			for _, f := range families {
				if !f.OptIn {
					d.families = append(d.families, f)
				}
			}
			if fmt.Sprintf("%T", of) == fmt.Sprintf("%T", k.New()) { // the name could also belong to another group or version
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
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	default:
		http.Error(w, fmt.Sprintf("%d other clients are already reading this endpoint: try again", maxStateScrapes), http.StatusServiceUnavailable)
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
			panic(http.ErrAbortHandler) // a partial response must not look complete
		}
	}
}

// write returns one sheet per family, because the format requires a metric's samples to be contiguous. Each object
// is decoded once and not cached, since nothing else may need it.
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
			continue // the object's controller reports the error
		}
		for i := range k.families {
			sheets[i].text = k.families[i].Generate(o).AppendBytes(sheets[i].text)
			if err := sheets[i].compressIfFull(p); err != nil {
				return nil, err
			}
		}
	}
	return sheets, nil
}

var escaped = strings.NewReplacer(`\`, `\\`, "\n", `\n`)

// head returns a family's HELP and TYPE lines. Types that exist only in OpenMetrics become gauges.
func head(f generator.FamilyGenerator) string {
	kind := f.Type
	if kind != metric.Counter {
		kind = metric.Gauge
	}
	return fmt.Sprintf("# HELP %s %s\n# TYPE %[1]s %[3]s\n", f.Name, escaped.Replace(f.Help), kind)
}
