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
	kinds   func() []resourceFamilies
	slots   chan struct{} // limits concurrent scrapes
}

// resourceFamilies holds the metric families of a resource.
type resourceFamilies struct {
	resource string // as in api.Key
	families []generator.FamilyGenerator
}

// maxStateScrapes is low, because the response has thousands of lines per thousand pods.
const maxStateScrapes = 2

func newStates(replica func() *journal.Hub) *states {
	return &states{replica: replica, kinds: sync.OnceValue(builtInFamilies), slots: make(chan struct{}, maxStateScrapes)}
}

// builtInFamilies collects the metric families that kube-state-metrics has for the built-in kinds.
func builtInFamilies() (all []resourceFamilies) {
	for _, k := range api.Kinds() {
		b := builder.NewBuilder()
		b.WithFamilyGeneratorFilter(generator.NewCompositeFamilyGeneratorFilter())
		if b.WithEnabledResources([]string{k.Resource}) != nil {
			continue // kube-state-metrics does not cover this kind
		}
		// The builder reveals its families only to this callback, which BuildStores calls. No store is built.
		b.WithGenerateStoresFunc(func(families []generator.FamilyGenerator, expectedType any, _ func(clientset.Interface, string, string) cache.ListerWatcher, _ bool, _ int64) []cache.Store {
			d := resourceFamilies{resource: k.GroupResource().String()}
			for _, f := range families {
				if !f.OptIn {
					d.families = append(d.families, f)
				}
			}
			if fmt.Sprintf("%T", expectedType) == fmt.Sprintf("%T", k.New()) { // the name could also belong to another group or version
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
	useGzip := strings.Contains(r.Header.Get("Accept-Encoding"), "gzip")
	if useGzip {
		w.Header().Set("Content-Encoding", "gzip")
	}
	state := s.replica().Snapshot()
	p := newCompressor()
	for _, k := range s.kinds() {
		buffers, err := k.write(r.Context(), p, state.List(k.resource, ""))
		for i := 0; i < len(buffers) && err == nil; i++ {
			err = buffers[i].send(w, p, useGzip)
		}
		if err != nil {
			panic(http.ErrAbortHandler) // a partial response must not look complete
		}
	}
}

// write returns one buffer per family, because the format requires a metric's samples to be contiguous. Each object
// is decoded once and not cached, since nothing else may need it.
func (k resourceFamilies) write(ctx context.Context, p *compressor, records []*journal.Record) ([]gzipBuffer, error) {
	buffers := make([]gzipBuffer, len(k.families))
	for i, f := range k.families {
		buffers[i].text = append(buffers[i].text, familyHeader(f)...)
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
			buffers[i].text = k.families[i].Generate(o).AppendBytes(buffers[i].text)
			if err := buffers[i].compressIfFull(p); err != nil {
				return nil, err
			}
		}
	}
	return buffers, nil
}

var helpEscaper = strings.NewReplacer(`\`, `\\`, "\n", `\n`)

// familyHeader returns a family's HELP and TYPE lines. Types that exist only in OpenMetrics become gauges.
func familyHeader(f generator.FamilyGenerator) string {
	kind := f.Type
	if kind != metric.Counter {
		kind = metric.Gauge
	}
	return fmt.Sprintf("# HELP %s %s\n# TYPE %[1]s %[3]s\n", f.Name, helpEscaper.Replace(f.Help), kind)
}
