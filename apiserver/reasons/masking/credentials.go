package masking

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/redact"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// The limits of one call of [Copies], in bytes.
const (
	maxRead    = 16 << 20 // of Secrets and ConfigMaps
	maxScanned = 64 << 10 // of text that is searched for the formats of credentials
)

// commonWords are frequent both in Secrets and in error messages. Masking their copies would hide nothing, because
// the context reveals them, as in "<masked> authentication failed".
var commonWords = []string{
	"backend", "backup", "client", "cluster", "container", "database", "default", "disabled", "enabled", "ingress",
	"localhost", "memory", "password", "required", "secret", "server", "service", "troupe", "volume", "warning", "worker",
}

// Copies returns a replacer for what m has masked so far, and for the credentials that the pods and workloads among
// keys receive. Unless complete, they were too large to search for all.
//
// It uses only objects that the user can read. Otherwise, a user could get guesses logged and see which is masked.
func Copies(v view.View, m *redact.Masker, keys []api.Key) (_ *redact.Replacer, complete bool) {
	v = v.AsUser().Optional()
	c := collector{masker: m, names: sets.New(commonWords...), sources: sets.New[api.Key](), scanned: sets.New[setting]()}
	for _, key := range keys {
		if o := journal.DecodeOrSkip[api.Object](v.Record(key)); o != nil {
			c.names.Insert(key.Namespace, key.Name)
			if p := graph.PodOf(o); p != nil {
				c.addPod(p)
			}
		}
	}
	readAll := c.addSources(v, api.Secrets)
	c.addSources(v, api.ConfigMaps)
	copies, searchesAll := m.Replacer(strings.Join(sets.List(c.names), "\n"))
	return copies, readAll && searchesAll
}

// SecretData returns the masked values of a Secret. Only the settings among Compose's variables remain visible.
func SecretData(m *redact.Masker, s *corev1.Secret) map[string]string {
	holdsVariables := composelabels.IsManaged(s) && strings.HasSuffix(s.Name, composelabels.EnvSuffix)
	masked := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(s.Data)) {
		if holdsVariables {
			masked[key] = m.Variable(key, string(s.Data[key]))
		} else {
			masked[key] = m.Mask(string(s.Data[key]))
		}
	}
	return masked
}

type setting struct{ name, value string }

// collector passes the configuration of pods through masker, which remembers the credentials in it.
type collector struct {
	masker  *redact.Masker
	names   sets.Set[string]  // stay visible, even if a Secret has the same value
	sources sets.Set[api.Key] // Secrets and ConfigMaps
	scanned sets.Set[setting]

	bytesRead, bytesScanned int
}

func (c *collector) addPod(p *corev1.Pod) {
	for _, container := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		c.names.Insert(container.Name, container.Image)
		for _, variable := range container.Env {
			c.scan(variable.Name, variable.Value)
		}
		if args := slices.Concat(container.Command, container.Args); c.admit(setting{value: strings.Join(args, " ")}) {
			c.masker.Arguments(args)
		}
	}
	add := func(resource string) podutil.Visitor {
		return func(name string) bool {
			c.sources.Insert(api.Key{Resource: resource, Namespace: p.Namespace, Name: name})
			return true
		}
	}
	podutil.VisitPodSecretNames(p, add(api.Secrets))
	podutil.VisitPodConfigmapNames(p, add(api.ConfigMaps))
	c.sources.Delete(api.Key{Resource: api.ConfigMaps, Namespace: p.Namespace, Name: graph.RootCA})
}

// addSources adds the sources of one resource, and reports whether all of them were within the limit.
func (c *collector) addSources(v view.View, resource string) (complete bool) {
	for _, key := range slices.SortedFunc(maps.Keys(c.sources), api.Key.Compare) {
		if key.Resource != resource || !v.Exists(key) {
			continue
		}
		record := v.Record(key)
		if c.bytesRead += len(record.Value); c.bytesRead > maxRead {
			return false
		}
		c.names.Insert(key.Name)
		switch source := journal.DecodeOrSkip[api.Object](record).(type) {
		case *corev1.Secret:
			SecretData(c.masker, source)
			for _, name := range slices.Sorted(maps.Keys(source.Data)) {
				c.scan("", string(source.Data[name])) // an app can log the password without the rest of its URL or file
			}
		case *corev1.ConfigMap:
			for _, name := range slices.Sorted(maps.Keys(source.Data)) {
				c.scan(name, source.Data[name])
			}
		}
	}
	return true
}

func (c *collector) scan(name, value string) {
	if c.admit(setting{name, value}) {
		c.masker.Value(name, value)
	}
}

// admit reports whether s is new and within the limit.
func (c *collector) admit(s setting) bool {
	size := len(s.name) + len(s.value)
	if c.bytesScanned+size > maxScanned || c.scanned.Has(s) {
		return false
	}
	c.scanned.Insert(s)
	c.bytesScanned += size
	return true
}
