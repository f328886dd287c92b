package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// readLog returns a part of a container's log, or "" if the request is denied or fails.
func (a *API) readLog(ctx context.Context, q view.LogQuery) string {
	query := url.Values{"container": {q.Container}, "previous": {strconv.FormatBool(q.Previous)}, "timestamps": {"true"}, "limitBytes": {strconv.Itoa(q.Bytes)}}
	if q.Lines > 0 {
		query.Set("tailLines", strconv.Itoa(q.Lines))
	}
	if !q.Since.IsZero() {
		query.Set("sinceTime", q.Since.UTC().Format(time.RFC3339Nano))
	}
	if q.Deleted {
		query.Set("deleted", "true")
	}
	text, _ := a.podLog(ctx, q.Pod, query)
	return text
}

// podLog requests a pod's log from the REST API, as the user of ctx. The response is held in
// memory, so query must limit its size.
func (a *API) podLog(ctx context.Context, pod api.Key, query url.Values) (string, error) {
	return a.getAsUser(ctx, "/api/v1/namespaces/"+pod.Namespace+"/pods/"+pod.Name+"/log?"+query.Encode())
}

// getAsUser requests a path that a node serves from the REST API, as the user of ctx.
func (a *API) getAsUser(ctx context.Context, path string) (text string, err error) {
	who, ok := request.UserFrom(ctx)
	if !ok {
		return "", errors.New("the request has no user")
	}
	// logCtx is canceled with ctx but inherits none of its values, which include the caller's audit event.
	logCtx, cancel := context.WithCancel(request.WithUser(context.Background(), who))
	defer cancel()
	unregister := context.AfterFunc(ctx, cancel)
	defer unregister()
	r, err := http.NewRequestWithContext(logCtx, http.MethodGet, path, http.NoBody)
	if err != nil {
		return "", err
	}
	defer func() {
		if p := recover(); p == http.ErrAbortHandler { // which is how the handler reports a read error
			err = errors.New("the response was interrupted")
		} else if p != nil {
			panic(p)
		}
	}()
	w := &logResponse{header: http.Header{}, code: http.StatusOK}
	a.REST.Handles().ServeHTTP(w, r)
	switch {
	case ctx.Err() != nil:
		return "", errors.New("the pod's node did not respond in time")
	case w.code == http.StatusOK:
		return w.body.String(), nil
	}
	var status metav1.Status
	if json.Unmarshal(w.body.Bytes(), &status) == nil && status.Message != "" {
		return "", errors.New(status.Message)
	}
	return "", errors.New(strings.TrimSpace(http.StatusText(w.code) + " " + w.body.String()))
}

// logResponse is an [http.ResponseWriter] in memory.
type logResponse struct {
	header http.Header
	code   int
	body   bytes.Buffer
}

// Header implements [http.ResponseWriter].
func (w *logResponse) Header() http.Header { return w.header }

// WriteHeader implements [http.ResponseWriter].
func (w *logResponse) WriteHeader(code int) { w.code = code }

// Write implements [http.ResponseWriter].
func (w *logResponse) Write(p []byte) (int, error) { return w.body.Write(p) }

// Flush implements [http.Flusher].
func (w *logResponse) Flush() {}
