package ctrd

import (
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
)

const (
	firstPause = time.Second      // after a 429 without Retry-After; it doubles with each further one
	maxWait    = 10 * time.Second // a pull fails instead of waiting longer, so that it frees its slot
	maxPause   = time.Hour
)

// rateLimits holds back requests to the repositories whose registry has asked for a pause.
// containerd's client repeats a request at once after a 429.
type rateLimits struct {
	mu     sync.Mutex
	pauses map[quota]pause
}

// quota is the scope of a pause. Docker Hub, for one, counts per account and counts neither HEAD requests nor blobs.
// A pull-through cache passes on the limit of one repository's upstream, and still serves the others.
type quota struct {
	host, repository, credentials, method string
	blobs                                 bool
}

var repositoryPath = regexp.MustCompile(`^(.*)/(?:manifests|blobs)/[^/]+$`)

// requestedRepository returns the part of r's path that identifies its repository, or "" for a request such as for a token.
func requestedRepository(r *http.Request) string {
	if found := repositoryPath.FindStringSubmatch(r.URL.Path); found != nil {
		return found[1]
	}
	return ""
}

type pause struct {
	until  time.Time
	length time.Duration // doubled for the next pause
}

// transport returns next with the pauses that apply to auth.
func (l *rateLimits) transport(auth container.Auth, next http.RoundTripper) http.RoundTripper {
	return &limitedTransport{l, auth.Fingerprint(), next}
}

func (l *rateLimits) until(q quota) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.pauses[q].until
}

// record starts or extends the pause that a response asks for.
func (l *rateLimits) record(q quota, response *http.Response) {
	now := time.Now()
	length, hasRetryAfter := retryAfter(response.Header, now)
	l.mu.Lock()
	defer l.mu.Unlock()
	last := l.pauses[q]
	tooManyRequests := response.StatusCode == http.StatusTooManyRequests
	retryLater := response.StatusCode == http.StatusServiceUnavailable && hasRetryAfter
	if !tooManyRequests && !retryLater {
		if !last.until.After(now) {
			delete(l.pauses, q)
		}
		return
	}
	if !hasRetryAfter {
		if last.until.After(now) { // a concurrent request has started the pause
			return
		}
		length = 2 * last.length
	}
	length = min(max(length, firstPause), maxPause)
	if l.pauses == nil {
		l.pauses = map[quota]pause{}
	}
	maps.DeleteFunc(l.pauses, func(_ quota, p pause) bool { return now.Sub(p.until) > maxPause })
	l.pauses[q] = pause{now.Add(length), length}
}

// retryAfter reads the Retry-After header, which is a number of seconds or a date.
func retryAfter(h http.Header, now time.Time) (time.Duration, bool) {
	value := h.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
		return time.Duration(seconds) * time.Second, true
	}
	date, err := http.ParseTime(value)
	return date.Sub(now), err == nil
}

type limitedTransport struct {
	limits      *rateLimits
	credentials string
	next        http.RoundTripper
}

// RoundTrip implements [http.RoundTripper].
func (t *limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	q := quota{r.URL.Host, requestedRepository(r), t.credentials, r.Method, blobOf(r) != ""}
	until := t.limits.until(q)
	switch wait := time.Until(until); {
	case wait > maxWait:
		return nil, fmt.Errorf("the registry has too many requests and asked for a pause until %s: wait, or use credentials or a mirror", until.UTC().Format(time.RFC3339))
	case wait > 0:
		select {
		case <-time.After(wait):
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
	}
	response, err := t.next.RoundTrip(r)
	if err == nil {
		t.limits.record(q, response)
	}
	return response, err
}
