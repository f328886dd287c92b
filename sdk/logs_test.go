package sdk

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

func startLogServer(t *testing.T, h http.HandlerFunc) (*httptest.Server, *Client) {
	t.Helper()
	server := httptest.NewUnstartedServer(h)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	address := server.Listener.Addr().String()
	client, err := DialTransport(Transport{Dial: func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return server, client
}

// As in Kubernetes, the API server responds with 204 No Content for a pod that has no node yet.
func TestTheLogOfAnUnscheduledPodIsAnError(t *testing.T) {
	_, client := startLogServer(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	if _, err := client.Logs(t.Context(), "default", "web", corev1.PodLogOptions{}); !apierrors.IsBadRequest(err) {
		t.Errorf("got %v, want BadRequest", err)
	}
}

// target is the list of servers that the client's errors normally name. The second server is never contacted.
func TestAnInterruptedLogNamesOnlyItsServer(t *testing.T) {
	server, client := startLogServer(t, func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	address := server.Listener.Addr().String()
	client.target = address + ", healthy.test:7420"
	log, err := client.Logs(t.Context(), "default", "web", corev1.PodLogOptions{Follow: true})
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	server.CloseClientConnections()
	_, err = io.ReadAll(log)
	if !errors.Is(err, ErrNoAgent) || !strings.Contains(err.Error(), address) || strings.Contains(err.Error(), "healthy.test") {
		t.Errorf("got %v, want ErrNoAgent that names only %s", err, address)
	}
}
