package notify

import (
	"context"
	"time"

	"github.com/troupe-sh/troupe/api/troupev1"
)

// The types of messages.
const (
	TypeProblem  = "problem"
	TypeResolved = "resolved"
	TypeTest     = "test"
	TypePing     = "ping"
)

// Message is one notification. Its JSON is a stable interface: see docs/operate/notifications.md.
type Message struct {
	ID            string               `json:"id"`
	Type          string               `json:"type"`
	Cluster       string               `json:"cluster"`
	Title         string               `json:"title"`
	Text          string               `json:"text"`
	Incident      string               `json:"incident,omitempty"`
	Severity      string               `json:"severity,omitempty"`
	Code          string               `json:"code,omitempty"`
	Object        troupev1.Reference   `json:"object,omitzero"`
	NextStep      string               `json:"nextStep,omitempty"`
	Command       string               `json:"command,omitempty"`
	Affected      []troupev1.Reference `json:"affected,omitempty"`
	AffectedCount int64                `json:"affectedCount,omitempty"`
	Link          string               `json:"link,omitempty"`
	Since         time.Time            `json:"since,omitzero"`
	Resolved      time.Time            `json:"resolved,omitzero"`
	Deleted       bool                 `json:"deleted,omitempty"`
}

// Send makes one attempt to deliver a message. It returns nil on success.
type Send func(context.Context, Destination, Message) *Failure

// MaxRetryAfter is the longest pause that a destination can request. ntfy has a daily quota.
const MaxRetryAfter = 24 * time.Hour

// Failure is the result of an unsuccessful delivery.
type Failure struct {
	// Reason contains no part of the URL, the token or the response, and is the same for equal failures.
	Reason string
	// RetryAfter is the pause that the destination requested.
	RetryAfter time.Duration
	// Rejected means that the message's content may be the cause, so other messages can succeed.
	Rejected bool
}
