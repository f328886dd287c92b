// Package auditlog writes the API audit log according to a Kubernetes audit policy, in the
// audit.k8s.io/v1 format. Requests never wait for the log: events that cannot be written are
// dropped, and the agent logs their number.
package auditlog

import (
	"log/slog"
	"sync"
	"sync/atomic"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/apis/audit"
	sink "k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/audit/policy"
	"k8s.io/apiserver/pkg/authorization/authorizer"
)

// Config configures a Log.
type Config struct {
	Policy *audit.Policy // nil disables the log
	File   File
}

// Log is the audit log. It is disabled while it has no policy, or if it is nil.
type Log struct {
	log     *slog.Logger
	mu      sync.Mutex // serializes Set
	current atomic.Pointer[state]
}

type state struct {
	policy sink.PolicyRuleEvaluator
	file   *file
}

// New returns a disabled Log that reports its own failures to log.
func New(log *slog.Logger) *Log { return &Log{log: log} }

// Set replaces the configuration. On error, the previous one stays in effect.
func (l *Log) Set(c Config) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	old := l.current.Load()
	var next *state // nil disables the log
	if c.Policy != nil {
		next = &state{policy: policy.NewPolicyRuleEvaluator(c.Policy)}
		if old != nil && old.file.File == c.File { // the file's settings are unchanged, so keep it open
			next.file = old.file
		} else {
			f, err := open(c.File, l.log)
			if err != nil {
				return err
			}
			next.file = f
		}
	}
	l.current.Store(next)
	if old != nil && (next == nil || next.file != old.file) {
		old.file.close()
	}
	return nil
}

// Close flushes queued events, waiting only briefly for the disk.
func (l *Log) Close() { _ = l.Set(Config{}) }

// On tells whether there is a policy.
func (l *Log) On() bool { return l != nil && l.current.Load() != nil }

// ProcessEvents implements [sink.Sink].
func (l *Log) ProcessEvents(events ...*audit.Event) bool {
	s := l.current.Load()
	if s == nil {
		return true
	}
	for _, e := range events {
		if o := e.ObjectRef; o != nil && e.ResponseStatus != nil && holdsSecrets(o.APIGroup, o.Resource, o.Subresource) {
			// The error message could quote the request body.
			e.ResponseStatus = &metav1.Status{Status: e.ResponseStatus.Status, Reason: e.ResponseStatus.Reason, Code: e.ResponseStatus.Code}
		}
		s.file.enqueue(e)
	}
	return true
}

// EvaluatePolicyRule implements [sink.PolicyRuleEvaluator]. Requests whose bodies hold secrets are capped at the
// Metadata level, regardless of the policy.
func (l *Log) EvaluatePolicyRule(a authorizer.Attributes) sink.RequestAuditConfig {
	s := l.current.Load()
	if s == nil {
		return sink.RequestAuditConfig{Level: audit.LevelNone}
	}
	c := s.policy.EvaluatePolicyRule(a)
	if audit.LevelMetadata.Less(c.Level) && holdsSecrets(a.GetAPIGroup(), a.GetResource(), a.GetSubresource()) {
		c.Level = audit.LevelMetadata
	}
	return c
}

// holdsSecrets reports whether a resource's request or response bodies contain secrets or tokens.
func holdsSecrets(group, resource, subresource string) bool {
	switch resource {
	case "secrets":
		return group == ""
	case "serviceaccounts":
		return subresource == "token"
	}
	return resource == "tokenreviews"
}
