// Package annotation publishes a node actor's status in an annotation of its Node. Several actors write the same
// Node, so conflicts are expected.
package annotation

import (
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/internal/backoff"
)

// Publisher maintains one annotation, with one write at a time and a backoff after failures. It does not store
// the value: the actor calls [Publisher.Set] after every message, including each [step.Continuation].
type Publisher struct {
	Work     mailbox.Work
	Writer   *writer.Writer // must have no other user
	Key      string
	RetryMin time.Duration // the delay after a failed write, which doubles with each further failure
	RetryMax time.Duration

	failures   int
	backingOff bool
}

// Busy reports whether a write or a backoff is in progress.
func (p *Publisher) Busy() bool { return p.Writer.Busy() || p.backingOff }

// Set writes value, unless node is nil or already has it, or p is busy. An empty value removes the annotation.
func (p *Publisher) Set(ctx actor.Context, node *corev1.Node, value string) {
	if node == nil || p.Busy() {
		return
	}
	if changes := sleep.Annotate(node, p.Key, value); len(changes) > 0 {
		p.Writer.Commit(ctx, changes...)
	}
}

// Committed handles the registry's reply. It returns an error to log: the first of consecutive failures, unless
// that is a conflict.
func (p *Publisher) Committed(ctx actor.Context, m *command.Committed) error {
	_, results, err, ok := p.Writer.Committed(ctx, m)
	if !ok {
		return nil
	}
	if err == nil {
		err = results[0].Err // of the commit's only change
	}
	if err == nil {
		p.failures = 0
		return nil
	}
	p.failures++
	p.backingOff = true
	delay := backoff.Delay(p.failures, p.RetryMin, p.RetryMax)
	step.After(ctx, p.Work, "retry Node update", delay, func(actor.Context) { p.backingOff = false })
	if p.failures > 1 || apierrors.IsConflict(err) {
		return nil
	}
	return err
}
