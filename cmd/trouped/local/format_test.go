package local

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/place"
)

func TestAnAgentRecordsKnownFeaturesAndStopsAtOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		p := &process{settings: &Settings{Config: config.Config{DataDir: t.TempDir()}}, log: slog.New(slog.DiscardHandler), fell: make(chan error, 1)}
		p.forgetAll()
		dirs, index := p.settings.Dirs(), uint64(0)
		require := func(names string) {
			value, err := api.Encode(&corev1.Namespace{
				TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"},
				ObjectMeta: metav1.ObjectMeta{Name: features.Holder.Name, Annotations: map[string]string{features.Annotation: names}},
			})
			must(err)
			index++
			state, err := p.hub().Snapshot().Apply(1, journal.Entry{
				Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Base: index - 1, Changes: []journal.Change{{Key: features.Holder, Value: value}},
			})
			must(err)
			p.hub().Publish(state)
			synctest.Wait()
		}
		must(dirs.Write(place.Settings{Node: "a"}))
		must(p.followFeatures(t.Context()))

		require(string(features.CARotation))
		require("Troupe/caRotation,Troupe/future")
		if format, err := dirs.Format(); err != nil || !slices.Equal(format.Features, []string{string(features.CARotation)}) {
			t.Errorf("format %+v, %v", format, err)
		}
		for when, err := range map[string]error{"running": <-p.fell, "starting": p.followFeatures(t.Context())} {
			if !errors.As(err, &RefusedError{}) || !strings.Contains(err.Error(), "too old for the cluster, which uses Troupe/future") {
				t.Errorf("%s: %v", when, err)
			}
		}
	})
}
