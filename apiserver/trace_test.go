package apiserver_test

import (
	"context"
	"encoding/hex"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// A request and its effects join the client's trace, over both REST and gRPC. The trace must have the request, and the
// writes of the ReplicationController and its pods by control/registry, the actor that orders all writes.
func TestAClientsTraceIsContinued(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	c, err := sdk.Dial(s.Socket)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	// header is a W3C traceparent with a placeholder for the trace ID, and parent is the client's span in it.
	const header, parent = "00-%s-00f067aa0ba902b7-01", "00f067aa0ba902b7"
	for traceID, create := range map[string]func(id string) error{
		"4bf92f3577b34da6a3ce929d0e0e4736": func(id string) error {
			config := s.Config()
			config.Wrap(func(next http.RoundTripper) http.RoundTripper { return tracer{next, fmt.Sprintf(header, id)} })
			_, err := must.Get(kubernetes.NewForConfig(config))(t).CoreV1().ReplicationControllers("default").Create(t.Context(), controller("rest"), createOptions)
			return err
		},
		"4bf92f3577b34da6a3ce929d0e0e4737": func(id string) error {
			ctx := metadata.AppendToOutgoingContext(t.Context(), "traceparent", fmt.Sprintf(header, id))
			_, err := sdk.For[*corev1.ReplicationController](c).Namespace("default").Create(ctx, controller("grpc"), metav1.CreateOptions{})
			return err
		},
	} {
		if err := create(traceID); err != nil {
			t.Fatal(err)
		}
		trace, err := hex.DecodeString(traceID)
		if err != nil {
			t.Fatal(err)
		}
		steps := ""
		err = wait.PollUntilContextTimeout(t.Context(), 10*time.Millisecond, time.Minute, true, func(ctx context.Context) (bool, error) {
			spans, err := c.Spans(ctx, &messages.ListSpans{Trace: trace})
			if err != nil {
				return false, err
			}
			steps = ""
			for _, s := range spans {
				steps += fmt.Sprintf("%s %s %s %v\n", hex.EncodeToString(s.Parent), s.Who, s.What, s.Objects)
			}
			for _, want := range []string{
				parent + " api POST replicationcontrollers/default []", "control/registry writes [replicationcontrollers/default/", "control/registry writes [pods/default/",
			} {
				if !strings.Contains(steps, want) {
					return false, nil
				}
			}
			return true, nil
		})
		if err != nil {
			t.Errorf("%v; its steps:\n%s", err, steps)
		}
	}
}

// tracer sets the Traceparent header, as a client's tracing library does.
type tracer struct {
	http.RoundTripper
	header string
}

func (t tracer) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Traceparent", t.header)
	return t.RoundTripper.RoundTrip(r)
}
