package server

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
)

// The backend responds before the client has sent its whole body. The connection can be reused only if the rest
// arrives; otherwise leftover bytes could be read as the next request.
func TestAResponseThatOvertakesTheRequestBody(t *testing.T) {
	for name, c := range map[string]struct {
		end        error // nil: the body stalls
		connection string
	}{
		"the rest arrives": {io.EOF, ""},
		"the body fails":   {io.ErrUnexpectedEOF, "close"},
		"the body stalls":  {nil, "close"},
	} {
		synctest.Test(t, func(t *testing.T) {
			source, sender := io.Pipe()
			defer sender.Close()
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", source)
			r.ContentLength = 1
			// An exchange is the proxy's state for one request, and relay sends the backend's response to the client.
			// The 0 turns off the stall timeout for reading the body.
			x := &exchange{listener: &listener{}, w: w, r: r, routing: routing{rule: adHocRule()}, body: newRequestBody(w, r, 0)}
			go func() { _, _ = io.Copy(io.Discard, x.body) }() // as the transport does
			relayed := make(chan struct{})
			go func() {
				defer close(relayed)
				x.relay(&http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: http.NoBody})
			}()
			if synctest.Wait(); c.end != nil {
				sender.CloseWithError(c.end)
			}
			<-relayed
			if got := w.Header().Get("Connection"); got != c.connection {
				t.Errorf("%s: Connection is %q, want %q", name, got, c.connection)
			}
		})
	}
}
