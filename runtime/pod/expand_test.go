package pod

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubernetes/third_party/forked/golang/expansion"

	"github.com/troupe-sh/troupe/api"
)

func TestExpansionMatchesKubelets(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	parts := []string{"$", "(", ")", "A", "$(A)", "$(B)"}
	lookUp := expansion.MappingFuncFor(map[string]string{"A": "$$(A)"})
	for range 5000 {
		var text string
		for range r.IntN(10) {
			text += parts[r.IntN(len(parts))]
		}
		if got, want := new(Expander).Expand(text, lookUp), expansion.Expand(text, lookUp); got != want {
			t.Fatalf("%q expands to %q, want %q", text, got, want)
		}
	}
}

// Repeated references to one value of 100 KiB could exhaust the agent's memory. 60 copies are about 6 MiB, and 160
// about 16 MiB. "doubling" doubles the value 3 or 8 times. The limit is maxExpanded (8 MiB).
func TestASmallPodCannotExpandWithoutBound(t *testing.T) {
	value := strings.Repeat("x", 100<<10)
	in := Setting{Sources: api.Sources{ConfigMaps: map[string]*corev1.ConfigMap{"m": {Data: map[string]string{"A": value}}}}}
	name := corev1.LocalObjectReference{Name: "m"}
	all := []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: name}}}
	key := []corev1.EnvVar{{Name: "B", ValueFrom: &corev1.EnvVarSource{ConfigMapKeyRef: &corev1.ConfigMapKeySelector{LocalObjectReference: name, Key: "A"}}}}
	for n, want := range map[int]error{60: nil, 160: ErrTooLarge} { // 60 values are about the most that Linux takes
		for what, c := range map[string]corev1.Container{
			"doubling":  {EnvFrom: all, Env: slices.Repeat([]corev1.EnvVar{{Name: "A", Value: "$(A)$(A)"}}, n/20)},
			"envFrom":   {EnvFrom: slices.Repeat(all, n)},
			"valueFrom": {Env: slices.Repeat(key, n)},
			"args":      {EnvFrom: all, Args: slices.Repeat([]string{"$(A)"}, n)},
		} {
			if _, err := ContainerSpec(&corev1.Pod{}, &c, in, 0); !errors.Is(err, want) {
				t.Errorf("%s, %d times: got %v, want %v", what, n, err, want)
			}
		}
	}
}
