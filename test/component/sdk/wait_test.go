package sdk_test

import (
	"context"
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/sdk"
)

// On its first call, the condition deletes a, restarts the API server (s.Down and s.Up), and stores two ConfigMaps
// (s.Must). Wait must reconnect, ignore "other", and return the new a.
func TestWaitSurvivesARestartAndAReplacement(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	configMaps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	first := s.Must(configMap("a"))
	got, err := configMaps.Wait(t.Context(), "a", func(m *corev1.ConfigMap) (bool, error) {
		if m.UID != first.GetUID() {
			return true, nil
		}
		err := configMaps.Delete(t.Context(), "a", metav1.DeleteOptions{})
		s.Down()
		s.Up()
		s.Must(configMap("other"))
		s.Must(configMap("a"))
		return false, err
	})
	if err != nil || got.Name != "a" || got.UID == first.GetUID() {
		t.Errorf("got %v, %v; want the new ConfigMap a", got, err)
	}
}

func TestWaitErrors(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	s.Must(configMap("a"))
	everywhere := sdk.For[*corev1.ConfigMap](c)
	configMaps := everywhere.Namespace("default")
	check := func(what string, err, want error) {
		t.Helper()
		if !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", what, err, want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	check("already deleted", configMaps.WaitDeleted(ctx, "missing"), nil)
	check("no name", configMaps.WaitDeleted(ctx, ""), sdk.ErrBadRequest)
	check("no namespace", everywhere.WaitDeleted(ctx, "a"), sdk.ErrBadRequest)
	_, err := configMaps.WaitCondition(ctx, "a", "Ready")
	check("a kind without a status", err, sdk.ErrBadRequest)
	own := errors.New("own")
	_, err = configMaps.Wait(ctx, "a", func(*corev1.ConfigMap) (bool, error) { return false, own })
	check("the function fails", err, own)
	_, err = configMaps.Wait(ctx, "a", func(*corev1.ConfigMap) (bool, error) {
		cancel()
		return false, nil
	})
	check("the context ends", err, context.Canceled)
}
