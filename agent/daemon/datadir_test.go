package daemon

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/replica"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/snapshots"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/must"
)

// A server that has lost its journal (the Raft datastore) refuses to start, and suggests a restore. Of three snapshots
// the last is truncated, so it must name the second. format1 is a sample data directory.
func TestARefusalNamesTheNewestIntactSnapshot(t *testing.T) {
	dirs := agentdirs.Dirs{Data: filepath.Join(t.TempDir(), "my data"), Run: t.TempDir()}
	if err := errors.Join(os.CopyFS(dirs.Data, os.DirFS(format1)), os.Chmod(filepath.Join(dirs.Data, datadir.SealKey), 0o600)); err != nil {
		t.Fatal(err)
	}
	d, err := datadir.Read(dirs, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	j, err := raftlog.Open(d.JournalOptions())
	if err != nil {
		t.Fatal(err)
	}
	store := snapshots.Store{Dir: snapshots.Dir(dirs.Data), Keep: 3, CheckSpace: func() error { return nil }, Save: func(_ context.Context, w io.Writer) error {
		_, err := j.SaveSnapshot(w)
		return err
	}}
	var files [3]string
	for i, date := range []int64{1e6, 1, 2} { // the first is from a clock that was ahead
		if files[i], err = store.Take(t.Context(), time.Unix(date, 0)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(j.Close(), os.Truncate(files[2], 500), os.RemoveAll(filepath.Join(dirs.Data, datadir.JournalDir))); err != nil {
		t.Fatal(err)
	}

	check := datadir.Check(dirs)
	if want := "troupe snapshot restore '" + files[1] + "' --data-dir '" + dirs.Data + "'"; !check.Refused || !strings.Contains(check.Remedy, want) {
		t.Errorf("got %+v, want a refusal with %q", check, want)
	}
	if _, err := os.Stat(filepath.Join(dirs.Data, datadir.JournalDir)); err == nil {
		t.Error("the check created a journal")
	}
}

// The file seal.key encrypts the journal's Secrets. A new key could not decrypt them, so none may be generated.
func TestAJournalWithoutItsKeyIsNotOpened(t *testing.T) {
	dir := t.TempDir()
	open := func() error {
		s, log := testSettings(dir), slog.New(slog.DiscardHandler)
		if err := datadir.Prepare(s, log); err != nil {
			return err
		}
		state, err := replica.Open(s, nil, log)
		return errors.Join(err, state.Close())
	}
	for range 2 { // the first pass creates the key and the journal
		if err := open(); err != nil {
			t.Fatal(err)
		}
	}
	key := filepath.Join(dir, "seal.key")
	if err := os.Remove(key); err != nil {
		t.Fatal(err)
	}
	if err := open(); err == nil || !strings.Contains(err.Error(), key+" is missing") {
		t.Errorf("without its key: %v", err)
	}
	if _, err := os.Stat(key); err == nil {
		t.Error("a new key was generated")
	}
}

// An annotation of kube-system (features.Holder) lists the features that every agent must support. The agent copies
// them to its data directory, so that an older release refuses to start there. An unknown feature stops the agent. The
// hub is the node's replica of the cluster state, to which require publishes that annotation.
func TestAnAgentRecordsKnownFeaturesAndStopsAtOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub, exited := journal.NewHub(journal.NewState(api.Decode)), make(chan error, 1)
		dirs, index := agentdirs.Dirs{Data: t.TempDir()}, uint64(0)
		require := func(names string) {
			value, err := api.Encode(&corev1.Namespace{
				TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"},
				ObjectMeta: metav1.ObjectMeta{Name: features.Holder.Name, Annotations: map[string]string{features.Annotation: names}},
			})
			must.Succeed(t, err)
			index++
			state, err := hub.Snapshot().Apply(1, journal.Entry{
				Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Base: index - 1, Changes: []journal.Change{{Key: features.Holder, Value: value}},
			})
			must.Succeed(t, err)
			hub.Publish(state)
			synctest.Wait()
		}
		must.Succeed(t, dirs.Write(agentdirs.Settings{Node: "a"}))
		must.Succeed(t, datadir.CheckFeatures(hub.Snapshot()))
		go datadir.FormatService(dirs, hub, func(err error) { exited <- err }).Run(t.Context())

		require(string(features.CARotation))
		require("Troupe/caRotation,Troupe/future")
		if format, err := dirs.Format(); err != nil || !slices.Equal(format.Features, []string{string(features.CARotation)}) {
			t.Errorf("got the format %+v, %v; want only the known feature", format, err)
		}
		for when, err := range map[string]error{"running": <-exited, "starting": datadir.CheckFeatures(hub.Snapshot())} {
			if !errors.As(err, &lifecycle.RefusedError{}) || !strings.Contains(err.Error(), "too old for the cluster, which uses Troupe/future") {
				t.Errorf("%s: got %v, want a refusal that names the unknown feature", when, err)
			}
		}
	})
}
