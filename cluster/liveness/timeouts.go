package liveness

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// This file computes a node's failure timeouts from the cluster's ([Patience]) and the Node's annotations.
// Silence is how long the node may miss heartbeats. Unreachable and NotReady are how long pods stay on it
// with those taints. Lease is how long it may run at-most-once pods without a response from the leader.

// The annotations with which an administrator sets the fields of [Patience] for one Node.
const (
	SilenceAnnotation     = "troupe.sh/failure-silence"
	UnreachableAnnotation = "troupe.sh/failure-unreachable"
	NotReadyAnnotation    = "troupe.sh/failure-not-ready"
	LeaseAnnotation       = "troupe.sh/failure-lease"
)

// The annotations that the leader maintains on a Node.
const (
	// OtherSiteAnnotation is "true" if an outage between sites can cut the node off from the leader.
	OtherSiteAnnotation = "troupe.sh/other-site"
	// LongestLeaseAnnotation bounds the lease that the node may hold, if that can exceed the
	// cluster's. It is committed before such a lease is granted, so that every later leader knows it.
	LongestLeaseAnnotation = "troupe.sh/longest-lease"
)

// UpgradeAnnotation is set by a node while it tries a new release. Its value is the minimum of
// the node's Silence, NotReady and Lease, which covers a rollback.
const UpgradeAnnotation = "troupe.sh/upgrade-timeout"

const (
	// OtherSiteTimeout is the minimum default of Unreachable and Lease for a node at another site.
	// It covers an outage of 30 s and the backoff of the TCP connections that it has interrupted.
	OtherSiteTimeout = 90 * time.Second
	// MaxNodeLease limits [LeaseAnnotation]. The at-most-once pods of a deleted Node wait this
	// long, because its annotations are gone.
	MaxNodeLease = 5 * time.Minute
)

// nodeTimeout is a field of [Patience] that can differ between nodes.
type nodeTimeout struct {
	name, annotation string // name is the key below "failure" in the configuration
	minimum, maximum time.Duration
	otherSiteDefault time.Duration
	field            func(*Patience) *time.Duration
}

var nodeTimeouts = [...]nodeTimeout{
	{"silence", SilenceAnnotation, 2 * time.Second, 10 * time.Minute, 0, func(p *Patience) *time.Duration { return &p.Silence }},
	{"unreachable", UnreachableAnnotation, time.Millisecond, 24 * time.Hour, OtherSiteTimeout, func(p *Patience) *time.Duration { return &p.Unreachable }},
	{"notReady", NotReadyAnnotation, time.Millisecond, 24 * time.Hour, 0, func(p *Patience) *time.Duration { return &p.NotReady }},
	{"lease", LeaseAnnotation, 5 * time.Second, MaxNodeLease, OtherSiteTimeout, func(p *Patience) *time.Duration { return &p.Lease }},
}

// read returns the annotation's value; ok is false if it is missing or invalid.
func (t nodeTimeout) read(annotations map[string]string) (d time.Duration, ok bool) {
	text := annotations[t.annotation]
	if text == "" {
		return 0, false
	}
	d, err := time.ParseDuration(text)
	return d, err == nil && d >= t.minimum && d <= t.maximum
}

// For returns the timeouts that apply to n in a cluster with the timeouts p. n can be nil. Every lease or
// timeout that a node's agent must renew derives from the result, so that it outlasts an upgrade's trial.
func (p Patience) For(n *corev1.Node) Patience {
	p = p.Filled()
	if n == nil {
		return p
	}
	for _, t := range nodeTimeouts {
		if d, ok := t.read(n.Annotations); ok {
			*t.field(&p) = d
		} else if AtOtherSite(n) {
			*t.field(&p) = max(*t.field(&p), t.otherSiteDefault)
		}
	}
	d := UpgradeTimeout(n)
	p.Silence, p.NotReady, p.Lease = max(p.Silence, d), max(p.NotReady, d), max(p.Lease, d)
	return p
}

// UpgradeTimeout returns the value of [UpgradeAnnotation], or zero if it is missing or invalid. n can be nil.
func UpgradeTimeout(n *corev1.Node) time.Duration {
	if n == nil || n.Annotations[UpgradeAnnotation] == "" {
		return 0
	}
	d, _ := time.ParseDuration(n.Annotations[UpgradeAnnotation])
	return min(max(d, 0), MaxNodeLease)
}

// Describe lists the timeouts of n with their sources. It is empty if the cluster's apply.
func (p Patience) Describe(n *corev1.Node) string {
	if !AtOtherSite(n) && !HasTimeouts(n.Annotations) && UpgradeTimeout(n) == 0 {
		return ""
	}
	cluster, effective := p.Filled(), p.For(n)
	var parts []string
	for _, t := range nodeTimeouts {
		text := t.name + " " + formatDuration(*t.field(&effective))
		_, set := n.Annotations[t.annotation]
		switch _, valid := t.read(n.Annotations); {
		case *t.field(&effective) == UpgradeTimeout(n):
			text += " (while the node is being upgraded)"
		case valid:
			text += " (set by " + t.annotation + ")"
		case set:
			text += " (" + t.annotation + " is invalid)"
		case *t.field(&effective) != *t.field(&cluster):
			text += " (the default at another site)"
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, ", ")
}

// formatDuration formats d without trailing zero units.
func formatDuration(d time.Duration) string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.String())
}

// AtOtherSite reports whether the leader has set [OtherSiteAnnotation] on n.
func AtOtherSite(n *corev1.Node) bool { return n.Annotations[OtherSiteAnnotation] == "true" }

// LongestLease returns the value of [LongestLeaseAnnotation], or zero. n can be nil.
func LongestLease(n *corev1.Node) time.Duration {
	if n == nil || n.Annotations[LongestLeaseAnnotation] == "" {
		return 0
	}
	d, err := time.ParseDuration(n.Annotations[LongestLeaseAnnotation])
	if err != nil || d < 0 {
		return MaxNodeLease
	}
	return d
}

// HasTimeouts reports whether a Node's annotations set any failure timeout.
func HasTimeouts(annotations map[string]string) bool { return TimeoutsChanged(nil, annotations) }

// TimeoutsChanged reports whether two versions of a Node's annotations set different timeouts.
func TimeoutsChanged(old, updated map[string]string) bool {
	for _, t := range nodeTimeouts {
		if t.changed(old, updated) {
			return true
		}
	}
	return false
}

func (t nodeTimeout) changed(old, updated map[string]string) bool {
	before, had := old[t.annotation]
	after, has := updated[t.annotation]
	return had != has || before != after
}

// ValidateTimeouts checks the timeouts that are new or changed in a Node's annotations.
func ValidateTimeouts(old, updated map[string]string) (errs field.ErrorList) {
	for _, t := range nodeTimeouts {
		text, set := updated[t.annotation]
		if _, valid := t.read(updated); set && !valid && t.changed(old, updated) {
			errs = append(errs, field.Invalid(field.NewPath("metadata", "annotations").Key(t.annotation), text,
				fmt.Sprintf("must be a duration between %s and %s, such as 45s or 2m", formatDuration(t.minimum), formatDuration(t.maximum))))
		}
	}
	return errs
}
