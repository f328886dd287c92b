package certificate

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/shorten"
)

const (
	// RecordType is the type of the Secrets in kube-system that hold a [Record].
	RecordType corev1.SecretType = "troupe.sh/certificate"
	// LimitPeriod is how long an order counts against its namespace's limit.
	LimitPeriod = 24 * time.Hour
	// LocalIssuer identifies the local CA. A directory URL identifies an ACME CA.
	LocalIssuer = "local"
	// LetsEncrypt is the directory of Let's Encrypt's production CA.
	LetsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

	recordPrefix = "troupe-certificate-"
	recordKey    = "record.json"
)

// Record is the durable state of one certificate. It is stored in kube-system, so that a new
// leader resumes from it, and the users of the certificate's namespace cannot edit it.
type Record struct {
	Namespace string `json:"namespace"`
	Secret    string `json:"secret"`

	// Ingress or Gateway, Hosts and Issuer describe the desired certificate. They are empty if none is desired.
	Ingress string   `json:"ingress,omitempty"`
	Gateway string   `json:"gateway,omitempty"`
	Hosts   []string `json:"hosts,omitempty"`
	Issuer  string   `json:"issuer,omitempty"`

	Issued  *Issued  `json:"issued,omitempty"`
	Order   *Order   `json:"order,omitempty"`
	Failure *Failure `json:"failure,omitempty"`
	// Wait outlasts Failure, so that no edit of the Ingress ends a wait that the CA has demanded.
	Wait *Wait `json:"wait,omitempty"`
	// Paused is what the certificate waits for in the cluster. It completes "waiting for".
	Paused string `json:"paused,omitempty"`

	// Ordered holds the times of the orders that count against the namespace's limit.
	Ordered []time.Time `json:"ordered,omitempty"`
	// Issuances holds the new certificates that count against the CA's limit for their domains.
	Issuances []Issuance `json:"issuances,omitempty"`
	// Cleanup holds the DNS-01 challenges of past orders whose TXT records are not deleted yet.
	Cleanup []Challenge `json:"cleanup,omitempty"`
	// Unused is the time since which no Ingress or Gateway refers to the Secret.
	Unused time.Time `json:"unused,omitzero"`
}

// Issuance is a certificate that was issued, and was no renewal.
type Issuance struct {
	At      time.Time `json:"at"`
	Domains []string  `json:"domains"` // the registered domains of its hosts
}

// Order is an ACME order in progress. It is admitted under the namespace's limit, then placed at the CA, then validated.
type Order struct {
	Renewal  bool     `json:"renewal,omitempty"`  // of the issued certificate
	DNSHosts []string `json:"dnsHosts,omitempty"` // validated by DNS-01; the other hosts by HTTP-01
	Admitted bool     `json:"admitted,omitempty"`

	Placed     time.Time   `json:"placed,omitzero"`
	URL        string      `json:"url,omitempty"`
	Key        string      `json:"key,omitempty"` // the new certificate's private key, in PEM
	Challenges []Challenge `json:"challenges,omitempty"`

	Validating time.Time `json:"validating,omitzero"`
	// Obstacle is what delays the order: the namespace's limit, or a failing self-check.
	Obstacle *Problem    `json:"obstacle,omitempty"`
	Status   OrderStatus `json:"status,omitzero"`
}

// OrderStatus is what the CA reports about an unfinished order.
type OrderStatus struct {
	Unvalidated string `json:"unvalidated,omitempty"` // a host whose validation is pending
	Finalized   bool   `json:"finalized,omitempty"`   // all hosts are valid, and the CA has the certificate request
	// Problem is a failure that has not ended the order, such as a validation that can be repeated.
	Problem Problem `json:"problem,omitzero"`
}

// Challenge is a proof of control over a host.
type Challenge struct {
	Host  string `json:"host"`            // without "*."
	Token string `json:"token,omitempty"` // for HTTP-01; empty for DNS-01
	Value string `json:"value"`           // the HTTP response, or the content of the TXT record
	// Alias is set if a CNAME leads from _acme-challenge.Host to _acme-challenge.Alias.
	Alias string `json:"alias,omitempty"`
}

// IsDNS reports whether c is a DNS-01 challenge.
func (c Challenge) IsDNS() bool { return c.Token == "" }

// Reason classifies a [Problem]. It is also the reason of the Event that reports the problem.
type Reason string

// The reasons.
const (
	WrongDNS       Reason = "CertificateWrongDNS"
	PortClosed     Reason = "CertificatePortClosed"
	RateLimited    Reason = "CertificateRateLimited"
	NamespaceLimit Reason = "CertificateNamespaceLimit"
	Misconfigured  Reason = "CertificateMisconfigured"
	Failed         Reason = "CertificateFailed"
)

// Problem explains why a certificate was not issued.
type Problem struct {
	Reason  Reason `json:"reason"`
	Message string `json:"message"`
}

// Problemf returns a Problem with a formatted message of bounded length.
func Problemf(reason Reason, format string, args ...any) Problem {
	const longest = 800 // parts of the message come from the CA
	message := fmt.Sprintf(format, args...)
	return Problem{reason, shorten.Bytes(message, longest)}
}

// Failure is the last failed attempt, and the backoff that follows it.
type Failure struct {
	Problem
	Since time.Time `json:"since"`
	Count int       `json:"count,omitempty"`
	// Confirmed counts the failing self-checks that the CA's validation has confirmed.
	Confirmed int `json:"confirmed,omitempty"`
	// RetryAt is zero if only a change of configuration can help.
	RetryAt time.Time `json:"retryAt,omitzero"`
	// Mandatory is set if the CA has demanded the wait.
	Mandatory bool `json:"mandatory,omitempty"`
	// Target and Config are digests of the desired certificate and of the configuration.
	// A change of either ends the backoff, but not the record's [Wait].
	Target string `json:"target,omitempty"`
	Config string `json:"config,omitempty"`
}

// Wait is a mandatory failure, which applies to all orders of a record at one CA until RetryAt.
type Wait struct {
	Issuer string `json:"issuer"`
	Failure
}

// MustWait reports whether the CA forbids another attempt at now. f may be nil.
func (f *Failure) MustWait(now time.Time) bool {
	return f != nil && f.Mandatory && now.Before(f.RetryAt)
}

// Problem returns what currently keeps the desired certificate from being issued, or nil. A self-check can be
// wrong, so the CA may be asked to validate although it fails. From then on, the Obstacle no longer delays the
// order.
func (r *Record) Problem() *Problem {
	switch {
	case len(r.Hosts) == 0:
		return nil
	case r.Order != nil && r.Order.Obstacle != nil && r.Order.Validating.IsZero():
		return r.Order.Obstacle
	case r.Order != nil && r.Order.Status.Problem.Reason != "":
		return &r.Order.Status.Problem
	case r.Failure != nil:
		return &r.Failure.Problem
	}
	return nil
}

// WaitingFor completes "waiting for". It returns "" if the certificate is ready or unused.
func (r *Record) WaitingFor(now time.Time) string {
	o, f := r.Order, r.Failure
	switch state := r.State(); {
	case state == StateReady || state == StateUnused:
		return ""
	case r.Paused != "":
		return r.Paused
	case f != nil && f.RetryAt.After(now):
		return "the next attempt at " + f.RetryAt.UTC().Format(time.RFC3339)
	case o == nil && f != nil && f.RetryAt.IsZero():
		return "a change of configuration"
	case o == nil:
		return "its certificate to be issued"
	case !o.Admitted:
		return "the namespace's limit to admit its order"
	case o.URL == "":
		return r.Issuer + " to accept its order"
	case o.Validating.IsZero():
		return "its ACME challenges to be served"
	case o.Status.Finalized:
		return r.Issuer + " to issue the certificate for its validated hosts"
	case o.Status.Unvalidated != "":
		return r.Issuer + " to validate " + o.Status.Unvalidated
	}
	return r.Issuer + " to validate its hosts and issue the certificate"
}

// State summarizes a record.
type State string

// The states.
const (
	StateReady   State = "Ready"   // the desired certificate is issued
	StatePending State = "Pending" // it is being issued or renewed
	StateFailing State = "Failing" // it is due, and there is a [Problem]
	StateUnused  State = "Unused"  // no certificate is desired
)

// State returns the summary of r.
func (r *Record) State() State {
	switch {
	case len(r.Hosts) == 0:
		return StateUnused
	case r.Problem() != nil:
		return StateFailing
	case r.Order != nil || r.Paused != "" || r.Issued == nil || !r.Issued.Delivered || !slices.Equal(r.Issued.Hosts, r.Hosts):
		return StatePending
	}
	return StateReady
}

// RecordName returns the name of the Secret in kube-system that holds the record of a TLS Secret.
func RecordName(namespace, secret string) string {
	return recordPrefix + namespace + "." + Digest(secret)[:20]
}

// IsRecordName reports whether a Secret in kube-system is named like a record.
func IsRecordName(name string) bool { return strings.HasPrefix(name, recordPrefix) }

// RecordOf returns a copy of the record in s. It returns nil if s is nil or holds no valid record.
func RecordOf(s *corev1.Secret) *Record {
	if s == nil || s.Type != RecordType {
		return nil
	}
	r := new(Record)
	if err := json.Unmarshal(s.Data[recordKey], r); err != nil {
		return nil
	}
	if s.Name != RecordName(r.Namespace, r.Secret) {
		return nil
	}
	return r
}

// Store returns a copy of stored that holds r, or a new Secret if stored is nil.
func (r *Record) Store(stored *corev1.Secret) *corev1.Secret {
	s := NewSystemSecret(RecordName(r.Namespace, r.Secret), RecordType, nil)
	if stored != nil {
		s.ObjectMeta = *stored.ObjectMeta.DeepCopy()
	}
	data, _ := json.Marshal(r) // a Record has no value that fails to encode
	s.Data = map[string][]byte{recordKey: data}
	return s
}

// Digest returns the SHA-256 sum of a list of strings, in hexadecimal.
func Digest(parts ...string) string {
	sum := sha256.New()
	for _, part := range parts {
		fmt.Fprintf(sum, "%d:%s", len(part), part)
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}
