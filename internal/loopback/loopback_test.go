package loopback_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/internal/loopback"
)

func ask(ctx context.Context, t *testing.T, h http.HandlerFunc) (*http.Response, error) {
	t.Helper()
	c := loopback.Config(func() http.Handler { return h }, &user.DefaultInfo{Name: "me"}, "test")
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.Host+"/a?b=c", strings.NewReader("question"))
	if err != nil {
		t.Fatal(err)
	}
	return c.Transport.RoundTrip(r)
}

func TestRoundTripReturnsTheHandlersResponse(t *testing.T) {
	resp, err := ask(t.Context(), t, func(w http.ResponseWriter, r *http.Request) {
		who, _ := request.UserFrom(r.Context())
		asked, _ := io.ReadAll(r.Body)
		w.Header().Set("X", "y")
		w.WriteHeader(http.StatusTeapot)
		w.Header().Set("X", "too late")
		_, _ = io.WriteString(w, who.GetName()+" "+r.RequestURI+" "+string(asked))
	})
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusTeapot || resp.Header.Get("X") != "y" || string(got) != "me /a?b=c question" {
		t.Errorf("got status %d, header %v, body %q, error %v; want the handler's response", resp.StatusCode, resp.Header, got, err)
	}
}

func TestAbortedResponseIsUnexpectedEOF(t *testing.T) {
	resp, err := ask(t.Context(), t, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "half")
		panic(http.ErrAbortHandler)
	})
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if got, err := io.ReadAll(resp.Body); string(got) != "half" || !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("read %q, %v; want the partial body and ErrUnexpectedEOF", got, err)
	}
}

func TestClientCancelsTheHandler(t *testing.T) {
	ended := make(chan struct{})
	resp, err := ask(t.Context(), t, func(w http.ResponseWriter, r *http.Request) {
		defer close(ended)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	<-ended

	ctx, cancel := context.WithCancel(t.Context())
	ended = make(chan struct{})
	if _, err := ask(ctx, t, func(_ http.ResponseWriter, r *http.Request) {
		defer close(ended)
		cancel()
		<-r.Context().Done()
		<-r.Context().Done()
	}); err != nil && !errors.Is(err, context.Canceled) {
		t.Errorf("canceled request: got %v, want context.Canceled", err)
	}
	<-ended
}
