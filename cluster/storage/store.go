// Package storage implements the storage interface of the Kubernetes API server
// libraries, in place of etcd. Reads use this node's replica of the journal, and writes
// go to the registry actor. The layers above it (defaults, validation, strategies and
// patches) are Kubernetes' own code.
package storage

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// Config configures a Store.
type Config struct {
	Hub *journal.Hub // this node's in-memory replica
	// Commit sends a command to the registry and waits for the response. If none arrives, the error is
	// [journal.ErrUnknownOutcome].
	Commit func(context.Context, *command.Commit) (*command.Committed, error)
	// Verify is [journal.Journal.VerifyLeader]. Linearizable reads wait for it.
	Verify func(context.Context) error
	// Past returns a state with only the selected objects as they were at a time, and warnings. A key without a
	// name selects a namespace, or all namespaces if that is empty too.
	Past func(ctx context.Context, which api.Key, at time.Time) (*journal.State, []string, error)
	// Services holds the ranges of cluster IPs and node ports.
	Services api.ServiceRange
}

// Store is the API server's storage backend. It is safe for concurrent use.
type Store struct {
	hub         *journal.Hub
	commit      func(context.Context, *command.Commit) (*command.Committed, error)
	past        func(context.Context, api.Key, time.Time) (*journal.State, []string, error)
	leaderCheck leaderCheck // lets concurrent reads share a call of Config.Verify
	pins        pins        // the states that clients are paging through

	isolation isolation // ends watches when no leader is reachable

	services         api.ServiceRange
	placeholderCount atomic.Uint32 // gives each unspecified node port a distinct placeholder
}

// New returns a Store.
func New(c Config) *Store {
	return &Store{hub: c.Hub, commit: c.Commit, past: c.Past, leaderCheck: leaderCheck{verify: c.Verify}, services: c.Services}
}

// Hub returns this node's replica.
func (s *Store) Hub() *journal.Hub { return s.hub }

const (
	commitRetry    = 50 * time.Millisecond // after an unknown outcome; doubles each time
	commitRetryMax = time.Second
)

// write commits a change and returns the resulting object.
func (s *Store) write(ctx context.Context, verb string, c command.Change) (api.Object, error) {
	o, err := s.submit(ctx, verb, c)
	if i := idempotencyOf(ctx); i != nil && err == nil {
		i.mu.Lock()
		i.written[nameOf(c)] = append(i.written[nameOf(c)], o)
		i.mu.Unlock()
	}
	return o, err
}

// submit is like write, but does not record the write, so the request's next write of the object has the same ID. A
// replay is a retry of a creation that has already succeeded with the same Idempotency-Key. It skips admission, so it
// must not write, and only looks up the first result.
func (s *Store) submit(ctx context.Context, verb string, c command.Change) (api.Object, error) {
	id := replayID(ctx)
	if id == "" {
		return s.send(ctx, commandID(ctx, verb, c), verb, c)
	}
	o, err := s.send(ctx, id, verb, resultLookup(c.Key))
	// These errors mean that the registry no longer remembers the ID.
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil, keyExpired(verb, c.Key)
	}
	return o, err
}

// send commits c under id. It retries an unknown outcome with the same id until the outcome
// is known or ctx ends. A client with an Idempotency-Key can retry on another server, so it
// waits only for [isolatedAfter].
func (s *Store) send(ctx context.Context, id, verb string, c command.Change) (api.Object, error) {
	commit := &command.Commit{ID: id, Author: author(ctx), Changes: []command.Change{c}}
	unknown, began := false, time.Now()
	for wait := commitRetry; ; wait = backoff.Next(wait, commitRetry, commitRetryMax) {
		done, err := s.commit(ctx, commit)
		if err == nil {
			err = done.Err
		}
		// A retry that is turned away leaves the first attempt's outcome unknown.
		turnedAway := unknown && (apierrors.IsServiceUnavailable(err) || apierrors.IsTooManyRequests(err))
		unknown = errors.Is(err, journal.ErrUnknownOutcome) || turnedAway
		if err == nil {
			if len(done.Results) != 1 {
				return nil, apierrors.NewInternalError(fmt.Errorf("%s %s: the datastore returned %d results for one change", verb, c.Key, len(done.Results)))
			}
			return done.Results[0].Object, done.Results[0].Err
		}
		if !unknown {
			if apierrors.IsServiceUnavailable(err) {
				return nil, leaderUnavailable(err.Error())
			}
			return nil, err
		}
		if idempotencyOf(ctx) != nil && time.Since(began) >= isolatedAfter {
			return nil, outcomeUnknown(verb, c.Key)
		}
		select {
		case <-ctx.Done():
			return nil, outcomeUnknown(verb, c.Key)
		case <-time.After(wait):
		}
	}
}

// OutcomeUnknown is the cause in a Timeout error for a write that may or may not have been committed.
const OutcomeUnknown metav1.CauseType = "OutcomeUnknown"

func outcomeUnknown(verb string, key api.Key) error {
	err := apierrors.NewTimeoutError(fmt.Sprintf("%s %s: the outcome of the write is unknown; check the object, or retry with the same Idempotency-Key", verb, key), 1)
	err.ErrStatus.Details.Causes = []metav1.StatusCause{{Type: OutcomeUnknown, Message: "the write was submitted, but no response was received"}}
	return err
}

type clientKey struct{}

// WithClient attaches the client program's name to a request, for the history of its writes.
func WithClient(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, clientKey{}, name)
}

// author identifies the request's sender for the history. Within applies the size limits of the fields.
func author(ctx context.Context) command.Author {
	client, _ := ctx.Value(clientKey{}).(string)
	return command.Author{User: userName(ctx), Client: client, Trace: tracing.From(ctx).Binary()}.Within()
}

func userName(ctx context.Context) string {
	if u, ok := request.UserFrom(ctx); ok {
		return u.GetName()
	}
	return "unknown"
}
