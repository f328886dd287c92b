// Package outcome decides from the latest requests to a rule of the ingress proxy whether the rule works.
package outcome

import (
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// Kind is how a request or a connection attempt ended.
type Kind uint8

// The kinds. They are exchanged only between an agent and a proxy of the same release.
const (
	Success Kind = iota

	// Failures of the server's side.
	ServerError // the app's own 5xx
	Reset       // the connection ended without a valid response
	Timeout
	WantsTLS
	WantsPlainText
	WantsHTTP2
	WantsHTTP1
	AuthFailed
	RedirectLoop

	// Outcomes that any client can provoke on a working site.
	Abandoned // there was no response: the client stopped waiting, or still waits
	TooLarge
	Declined // a response that the client cannot use, but that tells only about one path and method
	RateLimited

	// Rejections. They too can be provoked or intended, so they count only if no request succeeds.
	Rejected // a 4xx of the app, or of a filter that checks credentials
	Denied   // by source address
	Unrouted // no rule matches
	UnroutedRedirect
	InternalRedirect // to an address that clients cannot reach

	// Results of a connection attempt.
	Refused
	Unreachable

	CertificateRejected // the client aborted the TLS handshake
)

func (k Kind) isFailure() bool   { return ServerError <= k && k <= RedirectLoop }
func (k Kind) isRejection() bool { return Rejected <= k && k <= InternalRedirect }

// Severity is how certain and how complete a failure is.
type Severity uint8

// The severities.
const (
	Info Severity = iota
	Warning
	Error
)

// Finding describes a rule that does not work.
type Finding struct {
	Route    table.Route `json:"route"`
	Kind     Kind        `json:"kind"` // the most frequent
	Severity Severity    `json:"severity"`
	Status   int         `json:"status,omitempty"`
	// Failed and Total count requests, or endpoints for [Refused] and [Unreachable].
	Failed int       `json:"failed"`
	Total  int       `json:"total"`
	Since  time.Time `json:"since,omitzero"`
	// OnePath reports that Failed and Total count only the requests with one path and method.
	OnePath bool `json:"onePath,omitempty"`
	// Backend and Endpoint are those of one failure. They are empty if the proxy itself responded.
	Backend  string `json:"backend,omitempty"`
	Endpoint string `json:"endpoint,omitempty"`
	// Started and Ended are the times of that failure, if it was a request.
	Started time.Time `json:"started,omitzero"`
	Ended   time.Time `json:"ended,omitzero"`
	// Rewritten reports that the app got another path than the client sent.
	Rewritten bool `json:"rewritten,omitempty"`
	// OnlyExact reports, for [Unrouted], that each rule of the host matches a single path.
	OnlyExact bool `json:"onlyExact,omitempty"`
	// Requests lists a few of the failed requests. Clients chose this text.
	Requests string `json:"requests,omitempty"`
	// Method is the [Sample.Method] of one failure.
	Method uint8 `json:"method,omitempty"`
}
