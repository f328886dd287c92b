package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/sdk"
)

// errImpersonation prevents a command from running with the caller's own permissions: the
// server applies impersonation only to REST requests.
var errImpersonation = errors.New(`this command uses Troupe's gRPC API, which does not support impersonation: ` +
	`run it without --as, or with a kubeconfig from "troupe credential create --user NAME"`)

// client returns a gRPC client, for the commands that kubectl does not have.
func (a *agent) client() (*sdk.Client, error) {
	transport, err := a.grpcTransport()
	if err != nil {
		return nil, err
	}
	if err := a.answers(); err != nil {
		return nil, err
	}
	c, err := sdk.DialTransport(transport)
	if err == nil && a.node != "" {
		c = c.On(a.node)
	}
	return c, err
}

// grpcTransport gives gRPC calls the connection and the credentials of REST requests.
func (a *agent) grpcTransport() (sdk.Transport, error) {
	t := sdk.Transport{Address: a.socket, Dial: func(ctx context.Context) (net.Conn, error) { return a.dial(ctx, "", "") }}
	config, err := a.ToRESTConfig()
	if err != nil {
		return t, err
	}
	if config.Impersonate.UserName != "" {
		return t, errImpersonation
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
	if config.BearerToken != "" || config.ExecProvider != nil {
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
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, host, nil)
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

// echoRequest sends nothing. Its response refers to the request that would have been sent.
type echoRequest struct{}

// RoundTrip implements [http.RoundTripper].
func (echoRequest) RoundTrip(r *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody, Request: r}, nil
}
