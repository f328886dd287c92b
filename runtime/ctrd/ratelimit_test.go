package ctrd

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"

	"github.com/troupe-sh/troupe/runtime/container"
)

// busyRegistry refuses its first requests, and records when each request arrives.
type busyRegistry struct {
	refusals   int
	retryAfter string
	start      time.Time
	arrivals   []time.Duration
}

func (b *busyRegistry) RoundTrip(r *http.Request) (*http.Response, error) {
	b.arrivals = append(b.arrivals, time.Since(b.start))
	response := &http.Response{StatusCode: http.StatusOK, Request: r, Body: http.NoBody, ContentLength: 2, Header: http.Header{
		"Docker-Content-Digest": {"sha256:" + strings.Repeat("0", 64)}, "Content-Type": {"application/vnd.oci.image.manifest.v1+json"},
	}}
	if len(b.arrivals) <= b.refusals {
		response.StatusCode = http.StatusTooManyRequests
		response.Header.Set("Retry-After", b.retryAfter)
	}
	return response, nil
}

// resolve looks up an image with containerd's client, as a pull does.
func (b *busyRegistry) resolve(t *testing.T, limits *rateLimits, auth container.Auth) error {
	client := &http.Client{Transport: limits.transport(auth, b)}
	resolver := docker.NewResolver(docker.ResolverOptions{Hosts: docker.ConfigureDefaultRegistries(docker.WithClient(client))})
	_, _, err := resolver.Resolve(quiet(t.Context()), "registry.test/web:1")
	return err
}

// The clock of synctest is virtual, and starts at midnight on 1 January 2000.
// want lists the times of the requests. A pause is at least a second, and doubles without a valid Retry-After.
func TestAPullWaitsAsTheRegistryAsks(t *testing.T) {
	for retryAfter, want := range map[string]string{
		"3":                             "[0s 3s 6s 9s]",
		"0":                             "[0s 1s 2s 3s]",
		"Sat, 01 Jan 2000 00:00:05 GMT": "[0s 5s 6s 7s]",
		"":                              "[0s 1s 3s 7s]",
		"-5":                            "[0s 1s 3s 7s]",
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &busyRegistry{refusals: 3, retryAfter: retryAfter, start: time.Now()}
			if err := b.resolve(t, &rateLimits{}, container.Auth{}); err != nil || fmt.Sprint(b.arrivals) != want {
				t.Errorf("Retry-After %q: requests at %v, want %s: %v", retryAfter, b.arrivals, want, err)
			}
		})
	}
}

// The pause is capped at an hour. Until then, pulls with the same credentials fail without a request.
func TestALongPauseOutlastsThePull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, limits := &busyRegistry{refusals: 1, retryAfter: "999999", start: time.Now()}, &rateLimits{}
		for range 2 {
			err := pullError(b.resolve(t, limits, container.Auth{}))
			if !errors.Is(err, container.ErrUnreachable) || !strings.Contains(err.Error(), "until 2000-01-01T01:00:00Z") || len(b.arrivals) != 1 {
				t.Fatalf("requests at %v: %v; want one request, and ErrUnreachable with the end of the pause", b.arrivals, err)
			}
		}
		if err := b.resolve(t, limits, container.Auth{Username: "team", Password: "secret"}); err != nil {
			t.Errorf("with other credentials: %v", err)
		}
		time.Sleep(maxPause)
		if err := b.resolve(t, limits, container.Auth{}); err != nil || len(limits.pauses) != 0 {
			t.Errorf("after the pause: %v, %v", limits.pauses, err)
		}
	})
}

func TestAPauseForManifestsDoesNotStopLayers(t *testing.T) {
	client := &http.Client{Transport: new(rateLimits).transport(container.Auth{}, &busyRegistry{refusals: 1, retryAfter: "600"})}
	for _, path := range []string{"manifests/1", "blobs/sha256:00"} {
		response, err := client.Get("https://registry.test/v2/web/" + path)
		if err != nil {
			t.Fatalf("%s: got %v, want a response", path, err)
		}
		response.Body.Close()
	}
}

func TestAPauseCoversOneRepository(t *testing.T) {
	client := &http.Client{Transport: new(rateLimits).transport(container.Auth{}, &busyRegistry{refusals: 1, retryAfter: "600"})}
	for _, c := range []struct {
		path   string
		paused bool
	}{
		{"cache/app/manifests/1", false}, // is refused
		{"cache/app/manifests/2", true},
		{"cache/app/tools/manifests/1", false},
		{"team/app/manifests/1", false},
	} {
		response, err := client.Get("https://registry.test/v2/" + c.path)
		if err == nil {
			response.Body.Close()
		}
		if paused := err != nil; paused != c.paused {
			t.Errorf("%s: got the error %v, want a pause: %t", c.path, err, c.paused)
		}
	}
}
