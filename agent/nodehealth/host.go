// Package nodehealth turns what an agent measures of its node and of the control plane into
// reasons for "troupe why". Functions that return one reason return nil for a healthy subject.
package nodehealth

import (
	"cmp"
	"strings"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/host"
)

// HasFailed reports whether an actor has failed repeatedly, and is waiting for a delayed retry.
//
// A host service is retried immediately after its first failure, which does not count. The backoff after
// further failures starts at one second, as does that of an actor that has exceeded its restart limit.
func HasFailed(s supervise.Status) bool {
	retryDelay := s.RetryAt.Sub(s.LastFailureAt) // not positive if no retry is pending: RetryAt is zero then
	return retryDelay >= time.Second
}

// FailedActors explains each failed host service, and one failed actor of each other kind.
func FailedActors(all []supervise.Status) (failed []*messages.Reason) {
	kinds := map[string]bool{}
	for _, s := range all {
		switch {
		case !HasFailed(s):
		case strings.HasPrefix(s.Path, "host/"):
			r := why.Stuck(catalog.HostServiceFailed, "has failed%s; it restarts by itself once you remove the cause", phrase.Admin(": "+s.LastFailure, ""))
			if s.Path == "host/dns" {
				r = why.As(catalog.DNSServer, r)
			}
			failed = append(failed, why.Of(s.Path, why.Warn(r)))
		case !kinds[s.Kind]:
			kinds[s.Kind] = true
			r := why.Stuck(catalog.ActorFailed, `keeps failing%s: inspect it with "troupe actors -A"`, phrase.Admin(" ("+s.Path+": "+s.LastFailure+")", ""))
			failed = append(failed, why.Of("actor "+s.Kind, why.Warn(r)))
		}
	}
	return failed
}

// Disk is the usage of the data directory's file system.
type Disk struct {
	Size, Free         int64
	Inodes, FreeInodes uint64 // both 0 if the file system has no limit
}

// Reason warns shortly before pods are evicted. Image garbage collection begins earlier by default.
func (d Disk) Reason() *messages.Reason {
	var r *messages.Reason
	switch least := host.StorageLeast(d.Size); {
	case d.Free < host.StorageLow(d.Size):
		r = why.Stuck(catalog.DataDiskFull, "has only %s of %s free, and disk pressure begins below %s: free space on it or enlarge it", why.Bytes(d.Free), why.Bytes(d.Size), why.Bytes(least))
	case int64(d.FreeInodes) < host.InodesLow(int64(d.Inodes)):
		r = why.Stuck(catalog.DataDiskFull, "has only %d of %d inodes free: delete files on it or enlarge it", d.FreeInodes, d.Inodes)
	default:
		return nil
	}
	return why.Of("its data disk", r)
}

// FailingResolvers explains upstream resolvers that mostly fail.
func FailingResolvers(domain string, resolvers []string) *messages.Reason {
	names := "external names"
	if domain != "." {
		names = "names in " + strings.TrimSuffix(domain, ".")
	}
	return why.Of("cluster DNS", why.Warn(why.Stuck(catalog.UpstreamDNSFailing,
		"cannot resolve %s, because most queries to its upstream resolvers (%s) fail: check those resolvers, the host's /etc/resolv.conf and the agent's DNS settings",
		names, cmp.Or(strings.Join(resolvers, ", "), "none are configured"))))
}

const (
	minStreak = 5 * time.Second
	// streakExpiry exceeds the longest retry delay of the tracked operations, so an older failure is no longer retried.
	streakExpiry = 90 * time.Second
)

// Streak tracks the consecutive failures of an operation that an actor retries. It is safe for concurrent use.
type Streak struct {
	mu          sync.Mutex
	first, last time.Time
	err         error
}

// Record takes the result of an attempt, and returns err.
func (s *Streak) Record(err error, now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil || now.Sub(s.last) >= streakExpiry {
		s.first = now
	}
	s.last, s.err = now, err
	return err
}

// Reason reports that subject cannot be written, if the failures have lasted.
func (s *Streak) Reason(subject string, code why.Code, now time.Time) *messages.Reason {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil || s.last.Sub(s.first) < minStreak || now.Sub(s.last) >= streakExpiry {
		return nil
	}
	return why.Of(subject, why.Since(why.Stuck(code, `cannot be written: %v; run "troupe doctor" on the node`, s.err), s.first, time.Time{}))
}
