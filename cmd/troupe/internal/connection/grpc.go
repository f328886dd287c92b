package connection

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"

	"github.com/troupe-sh/troupe/sdk"
)

// Client returns a gRPC client, for the commands that kubectl does not have.
func (a *Agent) Client() (*sdk.Client, error) {
	t, err := a.grpcTransport()
	if err != nil {
		return nil, err
	}
	if err := a.Check(); err != nil {
		return nil, err
	}
	c, err := sdk.DialTransport(t)
	if err == nil && a.Node != "" {
		c = c.On(a.Node)
	}
	return c, err
}

// grpcTransport gives gRPC calls the connection and the credentials of REST requests.
func (a *Agent) grpcTransport() (sdk.Transport, error) {
	t := sdk.Transport{Address: a.Socket, LeaderWait: leaderWait, OnLeaderWait: a.awaitLeader, Dial: func(ctx context.Context) (net.Conn, error) { return a.dial(ctx, "", "") }}
	config, err := a.ToRESTConfig()
	if err != nil {
		return t, err
	}
	t.Intercept = a.interceptor(config.Timeout)
	if config.Timeout > 0 {
		t.LeaderWait = min(leaderWait, config.Timeout/2) // as in electionTransport
	}
	if config.Impersonate.UserName != "" {
		if t.Impersonate, err = impersonationHeaders(config.Impersonate); err != nil {
			return t, err
		}
	}
	if r := a.selected.remote; r != nil {
		if r.url.Scheme != "https" || strings.Trim(r.url.Path, "/") != "" {
			return t, fmt.Errorf("this command uses Troupe's gRPC API, which needs a server of the form https://HOST:PORT, not %s", r.url)
		}
		t.Address = strings.Join(r.servers, ", ")
		if t.TLS, err = r.tlsConfig(config); err != nil {
			return t, err
		}
	}
	if config.BearerToken != "" || config.Username != "" || config.ExecProvider != nil {
		t.Authorization, err = authorizationFor(config)
	}
	return t, err
}

// authorizationFor returns a function that yields the Authorization header that client-go would
// send. client-go rereads token files and reruns exec plugins as their tokens expire.
func authorizationFor(config *rest.Config) (func(context.Context) (string, error), error) {
	authenticate, err := rest.HTTPWrappersForConfig(config, echoRequest{})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (string, error) {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, socketURL, nil)
		if err != nil {
			return "", err
		}
		response, err := authenticate.RoundTrip(request)
		if err != nil {
			return "", err
		}
		defer response.Body.Close()
		return response.Request.Header.Get("Authorization"), nil
	}, nil
}

// impersonationHeaders returns the headers that client-go would send.
func impersonationHeaders(as rest.ImpersonationConfig) (http.Header, error) {
	impersonate := transport.NewImpersonatingRoundTripper(transport.ImpersonationConfig(as), echoRequest{})
	response, err := impersonate.RoundTrip(&http.Request{Header: http.Header{}})
	if err != nil {
		return nil, err
	}
	return response.Request.Header, response.Body.Close()
}

// echoRequest sends nothing. Its response refers to the request that would have been sent.
type echoRequest struct{}

// RoundTrip implements [http.RoundTripper].
func (echoRequest) RoundTrip(r *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody, Request: r}, nil
}

// explainUnsupported rewrites the error of a call that only a server of a multi-node cluster supports.
func explainUnsupported(err error) error {
	if errors.Is(err, errors.ErrUnsupported) {
		return errors.New("this node is a worker or a single-node cluster: run the command on a server of a multi-node cluster (\"troupe token create\" on a single node creates one)")
	}
	return err
}

// WithClient calls f with a gRPC client. It takes errors.ErrUnsupported from f to mean that the agent is
// not a server of a multi-node cluster.
func (a *Agent) WithClient(ctx context.Context, f func(context.Context, *sdk.Client) error) error {
	c, err := a.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	return explainUnsupported(f(ctx, c))
}
