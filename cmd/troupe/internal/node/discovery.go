//go:build linux

package node

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/doctor"
	"github.com/troupe-sh/troupe/internal/place"
	"github.com/troupe-sh/troupe/messages"
)

// discoveryStatus returns the running agent's view of Consul. The CLI does not query Consul
// itself, because the agent can have other credentials in its environment.
func discoveryStatus(ctx context.Context, dirs place.Dirs, socket string) (d doctor.Discovery) {
	running := config.Values{}
	if d.Err = running.Read(dirs.RunningConfig()); d.Err != nil {
		return d
	}
	if d.Consul = running["consul"]; d.Consul != "" {
		d.Failure, d.Err = consulFailure(ctx, socket)
	}
	return d
}

// consulFailure returns the text of the agent's ConsulFailing observation, or "".
func consulFailure(ctx context.Context, socket string) (string, error) {
	conn, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	list, err := messages.NewWhyClient(conn).ListObservations(ctx, &messages.ListObservations{})
	if err != nil {
		return "", fmt.Errorf("query the agent for the status of Consul: %w", err)
	}
	for _, o := range list.GetObservations() {
		if o.GetReason().GetCode() == "ConsulFailing" {
			return o.GetReason().GetText(), nil
		}
	}
	return "", nil
}

// warnOfConsulFailure warns if an agent is running and cannot use its Consul.
func (u *upCommand) warnOfConsulFailure(ctx context.Context) {
	if u.dirs.Run == "" { // the flags were invalid
		return
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if d := discoveryStatus(ctx, u.dirs, u.agent.Socket); d.Failure != "" {
		u.warn(d.Finding())
	}
}
