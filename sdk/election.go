package sdk

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/troupe-sh/troupe/messages"
)

// This file repeats the calls that a server rejects during an election; see [Transport.LeaderWait].

const leaderRetryDelay = 250 * time.Millisecond

// leaderServices need a leader. When they respond with Unavailable, the call has had no effect or can be resumed.
var leaderServices = []string{messages.Cluster_ServiceDesc.ServiceName, messages.Members_ServiceDesc.ServiceName, messages.Mesh_ServiceDesc.ServiceName}

// lacksLeader reports whether the server has rejected the call in a way that the end of an election can change.
func (f *callFailure) lacksLeader() bool {
	if f.stage != rejected || f.status.Code() != codes.Unavailable {
		return false
	}
	for _, detail := range f.status.Details() {
		if refusal, ok := detail.(*messages.RequestRefused); ok {
			s, err := decodeStatus(refusal.Status)
			return err == nil && (&Error{*s}).hasCause(causeNoLeader)
		}
	}
	return slices.Contains(leaderServices, f.service())
}

// withLeaderWait repeats call while it lacks a leader, for at most p.leaderWait.
func (p *serverPool) withLeaderWait(ctx context.Context, call func() error) error {
	wait := p.leaderWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2) // the server's error says more than a timeout
	}
	report := p.onLeaderWait
	for began := time.Now(); ; {
		err := call()
		f, ok := errors.AsType[*callFailure](err)
		if !ok || !f.lacksLeader() || time.Since(began) >= wait {
			return err
		}
		if report != nil {
			defer report()()
			report = nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(leaderRetryDelay):
		}
	}
}
