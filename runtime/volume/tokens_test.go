//go:build integration

package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/internal/wallclock/clocktest"
)

// mint issues numbered tokens that are valid for an hour.
type mint struct {
	made int
	err  error
	old  []string // the tokens of a key that is being retired
}

// Old implements [Tokens].
func (m *mint) Old(token string) bool { return slices.Contains(m.old, token) }

// Token implements [Tokens].
func (m *mint) Token(_ context.Context, p *corev1.Pod, s *corev1.ServiceAccountTokenProjection) (string, time.Duration, error) {
	if m.err != nil {
		return "", 0, m.err
	}
	m.made++
	return fmt.Sprintf("%s %s %d", p.Name, s.Audience, m.made), time.Hour, nil
}

func TestATokenIsRenewedBeforeItExpires(t *testing.T) {
	v, _ := volumes(t)
	m, now := &mint{}, time.Now()
	v.tokens.issuer, v.tokens.now = m, func() time.Time { return now }
	p := aPod([]corev1.Volume{projected(corev1.VolumeProjection{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token", Audience: "bank"}})})
	setup := func() string { return put(t, v, p, api.Sources{}) }
	if _, ages := v.Again(p.UID); ages {
		t.Error("a renewal is scheduled for a pod without tokens")
	}
	setup()
	dir := setup()
	want(t, dir, "token 0440 p bank 1")
	wait, ages := v.Again(p.UID)
	if !ages || wait < 40*time.Minute || wait > 48*time.Minute {
		t.Errorf("it is renewed in %s, %v", wait, ages)
	}
	now = now.Add(wait)
	setup()
	want(t, dir, "token 0440 p bank 2")

	now, m.err = now.Add(50*time.Minute), errors.New("nobody leads")
	setup() // the previous token is valid for ten more minutes
	want(t, dir, "token 0440 p bank 2")
	if wait, _ := v.Again(p.UID); wait > time.Minute {
		t.Errorf("a failed renewal is retried in %s, want at most a minute", wait)
	}

	again := New(filepath.Dir(v.dir), v.machine, m) // the agent restarts while the API is unavailable
	if _, err := again.Setup(t.Context(), p, api.Sources{}); err != nil {
		t.Errorf("Setup does not reuse the existing token: %v", err)
	}
	want(t, dir, "token 0440 p bank 2")
	if wait, ages := again.Again(p.UID); !ages || wait > renewJitter {
		t.Errorf("after a restart, Again = %s, %v; want a prompt renewal", wait, ages)
	}
	if err := v.Teardown(t.Context(), p.UID); err != nil {
		t.Fatal(err)
	}
	if _, ages := v.Again(p.UID); ages {
		t.Error("a renewal is scheduled after Teardown")
	}
	if _, err := v.Setup(t.Context(), p, api.Sources{}); err == nil {
		t.Error("Setup of a new pod succeeded without its token")
	}
}

func TestATokenOfAnOldKeyIsReplaced(t *testing.T) {
	v, _ := volumes(t)
	m := &mint{}
	v.tokens.issuer = m
	p := aPod([]corev1.Volume{projected(corev1.VolumeProjection{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}})})
	dir := put(t, v, p, api.Sources{})
	m.old = []string{"p  1", "p  2"} // the second comes from a server that is behind
	put(t, v, p, api.Sources{})
	if wait, _ := v.Again(p.UID); wait > time.Second || v.OldTokens() != 1 {
		t.Errorf("%d old tokens, replaced in %s", v.OldTokens(), wait)
	}
	put(t, v, p, api.Sources{})
	want(t, dir, "token 0440 p  3")
	if wait, _ := v.Again(p.UID); wait < 40*time.Minute || v.OldTokens() != 0 {
		t.Errorf("%d old tokens, replaced in %s", v.OldTokens(), wait)
	}
}

func TestTokenIsPrivateToRunAsUser(t *testing.T) {
	v, _ := volumes(t)
	v.tokens.issuer = &mint{}
	p := aPod([]corev1.Volume{projected(corev1.VolumeProjection{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}})})
	p.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: ptr.To(int64(1000))}
	want(t, put(t, v, p, api.Sources{}), "token 0600 p  1")
}

func TestATokenIsRenewedAfterAClockStep(t *testing.T) {
	v, _ := volumes(t)
	var clock clocktest.Clock
	v.tokens.issuer, v.tokens.now = &mint{}, clock.Now
	p := aPod([]corev1.Volume{projected(corev1.VolumeProjection{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}})})
	for i, step := range []time.Duration{0, 3 * time.Hour, -3 * time.Hour} {
		clock.Step(step)
		put(t, v, p, api.Sources{})
		want(t, put(t, v, p, api.Sources{}), fmt.Sprint("token 0440 p  ", i+1))
	}
}

func TestASavedTokenIsUsedAfterABootWithoutTheAPI(t *testing.T) {
	v, _ := volumes(t)
	cipher, err := seal.Load(filepath.Join(t.TempDir(), "key"))
	if err != nil {
		t.Fatal(err)
	}
	m, now := &mint{}, time.Now()
	v.tokens.issuer, v.tokens.now = m, func() time.Time { return now }
	v.SaveTokens(cipher)
	p := aPod([]corev1.Volume{projected(corev1.VolumeProjection{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token", Audience: "bank"}})})
	dir := put(t, v, p, api.Sources{})
	saved := v.savedTokenPath(p, p.Spec.Volumes[0], 0)
	if text, err := os.ReadFile(saved); err != nil || bytes.Contains(text, []byte("bank")) {
		t.Fatalf("the copy is %q, %v", text, err)
	}
	boot := func() {
		v.tokens.forget(p.UID)
		if err := unmountAndRemove(dir); err != nil {
			t.Fatal(err)
		}
	}
	boot()
	want(t, put(t, v, p, api.Sources{}), "token 0440 p bank 2")

	boot()
	m.err = errors.New("no quorum")
	for range 2 {
		want(t, put(t, v, p, api.Sources{}), "token 0440 p bank 2")
		now = now.Add(renewJitter)
	}
	m.err = nil
	want(t, put(t, v, p, api.Sources{}), "token 0440 p bank 3")

	boot()
	m.err = errors.New("no quorum")
	if err := os.Truncate(saved, 20); err != nil {
		t.Fatal(err)
	}
	if _, err := v.Setup(t.Context(), p, api.Sources{}); !errors.Is(err, m.err) {
		t.Errorf("with a damaged copy: %v", err)
	}
}
