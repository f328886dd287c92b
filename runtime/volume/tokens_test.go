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

// expectFiles compares "PATH MODE CONTENT", and a fake token's content is "POD AUDIENCE NUMBER". Volumes.Again returns
// the time until the next renewal, which is due at about 80% of a token's lifetime. The pod of newPod is named p, and
// projected (files_test.go) has the default mode 0440. Without an audience, a token has two consecutive spaces.
// setUpVolume calls Setup, which renews the tokens that are due, and returns the volume's directory.

// fakeIssuer issues numbered tokens that are valid for an hour.
type fakeIssuer struct {
	issued int
	err    error
	old    []string // the tokens of a key that is being retired
}

// Old implements [Tokens].
func (m *fakeIssuer) Old(token string) bool { return slices.Contains(m.old, token) }

// Token implements [Tokens].
func (m *fakeIssuer) Token(_ context.Context, p *corev1.Pod, s *corev1.ServiceAccountTokenProjection) (string, time.Duration, error) {
	if m.err != nil {
		return "", 0, m.err
	}
	m.issued++
	return fmt.Sprintf("%s %s %d", p.Name, s.Audience, m.issued), time.Hour, nil
}

func TestATokenIsRenewedBeforeItExpires(t *testing.T) {
	v, _ := newVolumes(t)
	m, now := &fakeIssuer{}, time.Now()
	v.tokens.issuer, v.tokens.now = m, func() time.Time { return now }
	p := newPod([]corev1.Volume{projected(corev1.VolumeProjection{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token", Audience: "bank"}})})
	setup := func() string { return setUpVolume(t, v, p, api.Sources{}) }
	if _, due := v.Again(p.UID); due {
		t.Error("a renewal is scheduled for a pod without tokens")
	}
	setup()
	dir := setup()
	expectFiles(t, dir, "token 0440 p bank 1")
	wait, due := v.Again(p.UID)
	if !due || wait < 40*time.Minute || wait > 48*time.Minute {
		t.Errorf("Again = %s, %v; want a renewal in 40 to 48 minutes", wait, due)
	}
	now = now.Add(wait)
	setup()
	expectFiles(t, dir, "token 0440 p bank 2")

	now, m.err = now.Add(50*time.Minute), errors.New("nobody leads")
	setup() // the previous token is valid for ten more minutes
	expectFiles(t, dir, "token 0440 p bank 2")
	if wait, _ := v.Again(p.UID); wait > time.Minute {
		t.Errorf("a failed renewal is retried in %s, want at most a minute", wait)
	}

	again := New(filepath.Dir(v.dir), v.machine, m) // the agent restarts while the API is unavailable
	if _, err := again.Setup(t.Context(), p, api.Sources{}); err != nil {
		t.Errorf("Setup does not reuse the existing token: %v", err)
	}
	expectFiles(t, dir, "token 0440 p bank 2")
	if wait, due := again.Again(p.UID); !due || wait > renewJitter {
		t.Errorf("after a restart, Again = %s, %v; want a prompt renewal", wait, due)
	}
	if err := v.Teardown(t.Context(), p.UID); err != nil {
		t.Fatal(err)
	}
	if _, due := v.Again(p.UID); due {
		t.Error("a renewal is scheduled after Teardown")
	}
	if _, err := v.Setup(t.Context(), p, api.Sources{}); err == nil {
		t.Error("Setup of a new pod succeeded without its token")
	}
}

// A token of an old key is due immediately, which Again reports as its minimum of one second.
func TestATokenOfAnOldKeyIsReplaced(t *testing.T) {
	v, _ := newVolumes(t)
	m := &fakeIssuer{}
	v.tokens.issuer = m
	p := newPod([]corev1.Volume{projected(corev1.VolumeProjection{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}})})
	dir := setUpVolume(t, v, p, api.Sources{})
	m.old = []string{"p  1", "p  2"} // the second comes from a server that is behind
	setUpVolume(t, v, p, api.Sources{})
	if wait, _ := v.Again(p.UID); wait > time.Second || v.OldTokens() != 1 {
		t.Errorf("%d old tokens, replaced in %s", v.OldTokens(), wait)
	}
	setUpVolume(t, v, p, api.Sources{})
	expectFiles(t, dir, "token 0440 p  3")
	if wait, _ := v.Again(p.UID); wait < 40*time.Minute || v.OldTokens() != 0 {
		t.Errorf("%d old tokens, replaced in %s", v.OldTokens(), wait)
	}
}

// The token's link also belongs to runAsUser. Most distributions set fs.protected_symlinks, so that root cannot follow
// it. A restarted agent must still take the token over, and a subPath must still mount it.
func TestTokenIsPrivateToRunAsUser(t *testing.T) {
	v, _ := newVolumes(t)
	v.tokens.issuer = &fakeIssuer{}
	p := newPod([]corev1.Volume{projected(corev1.VolumeProjection{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}})})
	p.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: ptr.To(int64(1000))}
	expectFiles(t, setUpVolume(t, v, p, api.Sources{}), "token 0600 p  1")

	v.tokens.forget(p.UID) // as after a restart
	v.tokens.issuer = &fakeIssuer{err: errors.New("the API is unavailable")}
	dir := setUpVolume(t, v, p, api.Sources{})
	subPath := binding{root: dir, sub: "token", at: filepath.Join(t.TempDir(), "token"), keepRoot: true}
	defer detach(subPath.at)
	if err := subPath.bind(); err != nil {
		t.Fatal(err)
	}
	if token, err := os.ReadFile(subPath.at); err != nil || string(token) != "p  1" {
		t.Errorf("the subPath has %q, %v; want the token", token, err)
	}
}

// A step of the wall clock in either direction causes exactly one renewal, although Setup runs twice.
func TestATokenIsRenewedAfterAClockStep(t *testing.T) {
	v, _ := newVolumes(t)
	var clock clocktest.Clock
	v.tokens.issuer, v.tokens.now = &fakeIssuer{}, clock.Now
	p := newPod([]corev1.Volume{projected(corev1.VolumeProjection{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}})})
	for i, step := range []time.Duration{0, 3 * time.Hour, -3 * time.Hour} {
		clock.Step(step)
		setUpVolume(t, v, p, api.Sources{})
		expectFiles(t, setUpVolume(t, v, p, api.Sources{}), fmt.Sprint("token 0440 p  ", i+1))
	}
}

// A boot empties the tmpfs. The encrypted copy on disk is used only while no new token can be issued. The copy may have
// expired, so the request is retried within renewJitter (10 s).
func TestASavedTokenIsUsedAfterABootWithoutTheAPI(t *testing.T) {
	v, _ := newVolumes(t)
	cipher, err := seal.Load(filepath.Join(t.TempDir(), "key"))
	if err != nil {
		t.Fatal(err)
	}
	m, now := &fakeIssuer{}, time.Now()
	v.tokens.issuer, v.tokens.now = m, func() time.Time { return now }
	v.SaveTokens(cipher)
	p := newPod([]corev1.Volume{projected(corev1.VolumeProjection{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token", Audience: "bank"}})})
	dir := setUpVolume(t, v, p, api.Sources{})
	saved := v.savedTokenPath(p, p.Spec.Volumes[0], 0)
	if text, err := os.ReadFile(saved); err != nil || bytes.Contains(text, []byte("bank")) {
		t.Fatalf("the copy is %q, %v; want it to be encrypted", text, err)
	}
	boot := func() {
		v.tokens.forget(p.UID)
		if err := unmountAndRemove(dir); err != nil {
			t.Fatal(err)
		}
	}
	boot()
	expectFiles(t, setUpVolume(t, v, p, api.Sources{}), "token 0440 p bank 2")

	boot()
	m.err = errors.New("no quorum")
	for range 2 {
		expectFiles(t, setUpVolume(t, v, p, api.Sources{}), "token 0440 p bank 2")
		now = now.Add(renewJitter)
	}
	m.err = nil
	expectFiles(t, setUpVolume(t, v, p, api.Sources{}), "token 0440 p bank 3")

	boot()
	m.err = errors.New("no quorum")
	if err := os.Truncate(saved, 20); err != nil {
		t.Fatal(err)
	}
	if _, err := v.Setup(t.Context(), p, api.Sources{}); !errors.Is(err, m.err) {
		t.Errorf("with a damaged copy: %v; want the API's error", err)
	}
}
