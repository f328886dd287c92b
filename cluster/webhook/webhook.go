// Package webhook delivers notifications over HTTP. It is the adapter of [notify.Send].
package webhook

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/api/notify"
)

const (
	requestTimeout = 10 * time.Second
	maxHeaderBytes = 64 << 10
)

// New returns a sender that follows no redirect and reads no response body.
func New(userAgent string) notify.Send {
	client := &http.Client{
		Timeout:       requestTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, TLSHandshakeTimeout: requestTimeout, MaxResponseHeaderBytes: maxHeaderBytes},
	}
	return func(ctx context.Context, d notify.Destination, m notify.Message) *notify.Failure {
		req, err := newRequest(ctx, d, m)
		if err != nil {
			return &notify.Failure{Reason: "the request cannot be built"}
		}
		req.Header.Set("User-Agent", userAgent)
		if d.Token != "" {
			req.Header.Set("Authorization", "Bearer "+d.Token)
		}
		resp, err := client.Do(req)
		if err != nil {
			return &notify.Failure{Reason: describeError(err)}
		}
		defer resp.Body.Close()
		return failureOf(resp)
	}
}

func failureOf(resp *http.Response) *notify.Failure {
	code := resp.StatusCode
	if code/100 == 2 {
		return nil
	}
	f := &notify.Failure{Reason: strings.TrimSpace(fmt.Sprintf("HTTP %d %s", code, http.StatusText(code))), RetryAfter: retryAfter(resp)}
	if code/100 == 3 {
		f.Reason += " (redirects are not followed)"
	}
	switch code {
	case http.StatusBadRequest, http.StatusForbidden, http.StatusNotAcceptable, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity:
		// This message's content may be the cause, so other messages to the destination can still succeed.
		f.Rejected = true
	}
	return f
}

// oldDiscordPath matches the webhooks of Discord's API before version 8. The URLs that Discord shows name no
// version, and get version 6.
var oldDiscordPath = regexp.MustCompile(`^/api/(v[67]/)?webhooks/\d+/`)

// retryAfterUnit returns the unit of a number in Retry-After. Discord's API sets X-RateLimit-Scope, unlike the proxy
// in front of it, which counts in seconds.
func retryAfterUnit(resp *http.Response) time.Duration {
	if oldDiscordPath.MatchString(resp.Request.URL.Path) && resp.Header.Get("X-RateLimit-Scope") != "" {
		return time.Millisecond
	}
	return time.Second
}

// retryAfter parses the Retry-After header, which holds a number or a date. It measures a date against the
// server's own clock if the response has a Date header.
func retryAfter(resp *http.Response) time.Duration {
	h := resp.Header
	value := h.Get("Retry-After")
	if n, err := strconv.ParseFloat(value, 64); err == nil && n > 0 {
		return time.Duration(min(n*float64(retryAfterUnit(resp)), float64(notify.MaxRetryAfter)))
	}
	until, err := http.ParseTime(value)
	if err != nil {
		return 0
	}
	now, err := http.ParseTime(h.Get("Date"))
	if err != nil {
		now = time.Now()
	}
	return min(max(until.Sub(now), 0), notify.MaxRetryAfter)
}

// describeError classifies err, because its text contains the URL. Even the host can be a secret.
func describeError(err error) string {
	var (
		lookup      *net.DNSError
		certificate *tls.CertificateVerificationError
		network     net.Error
		errno       syscall.Errno
	)
	switch {
	case errors.As(err, &lookup):
		return "the host name cannot be resolved"
	case errors.As(err, &certificate):
		return "the TLS certificate is expired, for another host or from an unknown CA"
	case errors.Is(err, http.ErrSchemeMismatch):
		return "the server uses HTTP, not HTTPS"
	case errors.As(err, &network) && network.Timeout():
		return "the request timed out"
	case errors.As(err, &errno):
		return errno.Error()
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "the server closed the connection"
	}
	return "the TLS or HTTP exchange with the server or the proxy failed"
}
