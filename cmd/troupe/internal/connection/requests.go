package connection

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"google.golang.org/grpc/status"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

// This file limits, logs and reports single requests.

const (
	slowRequest     = 5 * time.Second
	requestLogLevel = 6 // as in client-go
)

// transfers are the requests whose response waits for a transfer of any size. Like streams, they have no timeout.
var transfers = []string{volumedata.DeletedVolumes_UndeleteClaim_FullMethodName, messages.Disks_RestoreImages_FullMethodName, volumedata.StateBackups_TakeStateBackup_FullMethodName}

func (a *Agent) awaitLeader() (done func()) {
	return output.AwaitIfUnexplained(a.errOut, output.QuietWait, "the servers to elect a leader")
}

func (a *Agent) awaitResponse() (done func()) {
	if !a.ReportSlowRequests {
		return func() {}
	}
	return output.AwaitIfUnexplained(a.errOut, slowRequest, "a response from "+a.Address())
}

// interceptor applies to gRPC requests the global flags that client-go applies to REST requests.
func (a *Agent) interceptor(timeout time.Duration) func(context.Context, string, func(context.Context) error) error {
	return func(ctx context.Context, method string, send func(context.Context) error) error {
		defer a.awaitResponse()()
		began := time.Now()
		limited := timeout > 0 && !slices.Contains(transfers, method)
		if limited {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, timeout)
			defer cancel()
		}
		err := send(ctx)
		took := time.Since(began)
		klog.V(requestLogLevel).InfoS("Response", "method", method, "status", status.Code(err).String(), "milliseconds", took.Milliseconds())
		if err != nil && limited && took >= timeout {
			return fmt.Errorf("no response from %s within the --request-timeout of %s", a.Address(), timeout)
		}
		return err
	}
}

// slowRequestTransport reports the REST requests whose response is late.
type slowRequestTransport struct {
	http.RoundTripper
	agent *Agent
}

// RoundTrip implements [http.RoundTripper].
func (t slowRequestTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	defer t.agent.awaitResponse()()
	return t.RoundTripper.RoundTrip(r)
}
