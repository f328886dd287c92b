package issuer

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// lastResponse holds the details of the CA's latest HTTP response that acmez, the ACME client library,
// does not expose. Issuer.callCA puts one in the context, and transport fills it in.
type lastResponse struct {
	status     int
	retryAfter time.Duration
	notACME    bool // it is an error or a web page that does not come from an ACME server
}

type lastResponseKey struct{}

func lastResponseOf(ctx context.Context) *lastResponse {
	return ctx.Value(lastResponseKey{}).(*lastResponse)
}

func summarize(response *http.Response) lastResponse {
	nonJSONError := response.StatusCode >= 400 && !isJSON(response)
	webPage := strings.HasPrefix(response.Header.Get("Content-Type"), "text/html")
	return lastResponse{
		status:     response.StatusCode,
		retryAfter: parseRetryAfter(response.Header, time.Now()),
		notACME:    nonJSONError || webPage,
	}
}

func isJSON(response *http.Response) bool {
	return strings.Contains(response.Header.Get("Content-Type"), "json")
}

// throttled reports whether a proxy in front of the CA limits the requests per second, as ZeroSSL's does.
func (r lastResponse) throttled() bool {
	return r.status == http.StatusTooManyRequests && r.notACME && r.retryAfter == 0
}

// demandsWait reports whether the CA has refused the request and wants no other for now.
func (r lastResponse) demandsWait() bool {
	return r.status == http.StatusTooManyRequests || r.status >= 500 && r.retryAfter > 0
}

// transport records each response in the call's lastResponse. It blocks the retries that
// acmez would send in spite of a Retry-After header.
type transport struct{ base http.RoundTripper }

// RoundTrip implements [http.RoundTripper].
func (t transport) RoundTrip(request *http.Request) (*http.Response, error) {
	last := lastResponseOf(request.Context())
	switch {
	case last.demandsWait():
		return nil, errors.New("the CA has asked to retry later")
	case request.URL.Scheme != "https":
		return nil, errors.New("ACME requires https")
	}
	*last = lastResponse{}
	response, err := t.send(request)
	if err != nil {
		return nil, err
	}
	*last = summarize(response)
	response.Body = http.MaxBytesReader(nil, response.Body, maxResponse)
	return response, nil
}

// send repeats a throttled request. Repeating the whole step would only be throttled again.
func (t transport) send(request *http.Request) (*http.Response, error) {
	ctx := request.Context()
	for attempt := 0; ; attempt++ {
		response, err := t.base.RoundTrip(request)
		if err != nil || attempt == throttleRetries || !summarize(response).throttled() {
			return response, err
		}
		response.Body.Close()
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		request = request.Clone(ctx)
		if request.GetBody != nil {
			if request.Body, err = request.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}

// parseRetryAfter returns 0 for a missing or invalid header. A date is relative to the
// response's own Date, so that the clocks need not agree.
func parseRetryAfter(header http.Header, now time.Time) time.Duration {
	value := header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
		return time.Duration(seconds) * time.Second
	}
	at, err := http.ParseTime(value)
	if err != nil {
		return 0
	}
	if date, err := http.ParseTime(header.Get("Date")); err == nil {
		now = date
	}
	return max(at.Sub(now), 0)
}
