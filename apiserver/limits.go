package apiserver

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"

	"google.golang.org/grpc/codes"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/storage"
	"github.com/troupe-sh/troupe/internal/usage"
)

// retryAfterSeconds is sent with a 429 response.
const retryAfterSeconds = 1

// priorityLevel is a group of clients with its own seats (concurrency slots), as in Kubernetes' API Priority and Fairness.
type priorityLevel uint8

const (
	tenantLevel    priorityLevel = iota
	systemLevel                  // nodes, and the service accounts of kube-system
	anonymousLevel               // health checks, public metrics and joining
)

// client identifies the sender of a request for the limits.
type client struct {
	level priorityLevel
	user  string
	// flow is the unit of fairness: the user, or its [rights.TenantOf].
	flow string
}

type exemptKey struct{}

// withoutLimits exempts the requests that h serves from all concurrency limits.
func withoutLimits(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), exemptKey{}, true)))
	})
}

// clientOf classifies an authenticated request. As in Kubernetes, the group system:masters is
// exempt, so that an administrator can always stop a flood.
func clientOf(r *http.Request) (c client, exempt bool) {
	who, _ := request.UserFrom(r.Context())
	inProcess := r.Context().Value(exemptKey{}) != nil
	inSystemMasters := who != nil && slices.Contains(who.GetGroups(), user.SystemPrivilegedGroup)
	if inProcess || inSystemMasters {
		return client{}, true
	}
	c.user = fmt.Sprintf("user %q", userName(who))
	namespace, _, err := serviceaccount.SplitUsername(userName(who))
	switch {
	case userName(who) == user.Anonymous:
		host, _, _ := net.SplitHostPort(r.RemoteAddr) // empty for the unix socket
		c.level, c.user = anonymousLevel, "anonymous clients at "+host
	case namespace == metav1.NamespaceSystem || slices.Contains(who.GetGroups(), user.NodesGroup):
		c.level = systemLevel
	case err == nil: // any other service account
		c.flow = rights.TenantOf(who)
	}
	c.flow = cmp.Or(c.flow, c.user)
	return c, false
}

// grpcCall is the kind of an open gRPC call, beside [reading], [mutating] and [streaming].
const grpcCall = streaming + 1

// counter names one count of seats in use.
type counter struct {
	level priorityLevel
	kind  int
	owner string // a user or flow; empty for the whole level
}

// limiter counts the requests in progress. It keeps no state for idle clients, and its zero
// value has the default limits.
type limiter struct {
	mu                     sync.Mutex
	reads, writes, watches int
	used                   usage.Ledger[counter, int]
}

// acquire takes seats for a request, or returns why it cannot. Call release when the request ends.
func (l *limiter) acquire(c client, kind, seats int) (release func(), err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.check(c, kind); err != nil {
		return nil, err
	}
	// Compact avoids counting twice for a user who is a flow of its own.
	counters := slices.Compact([]counter{{c.level, kind, ""}, {c.level, kind, c.flow}, {c.level, kind, c.user}})
	for _, c := range counters {
		l.used.Charge(c, seats)
	}
	return func() {
		for _, c := range counters {
			l.used.Release(c, seats)
		}
	}, nil
}

// check returns why c cannot start another request of this kind.
func (l *limiter) check(c client, kind int) error {
	reads := cmp.Or(l.reads, maxReads)
	writes := cmp.Or(l.writes, maxWrites)
	watches := cmp.Or(l.watches, maxWatches)
	// The seats in use.
	byLevel := l.used.Held(counter{c.level, kind, ""})
	byFlow := l.used.Held(counter{c.level, kind, c.flow})
	byUser := l.used.Held(counter{c.level, kind, c.user})
	hasSeat := func(seats int) bool { return usage.Limit[int]{Pool: seats}.Allows(1, byFlow, byLevel) }
	switch {
	case kind == reading && !hasSeat(reads):
		return fmt.Errorf("too many concurrent read requests for %s: retry later, or raise limits.reads", c.flow)
	case kind == mutating && !hasSeat(writes):
		return fmt.Errorf("too many concurrent write requests for %s: retry later, or raise limits.writes", c.flow)
	case kind == streaming && byUser >= watches:
		return fmt.Errorf("%d watches and streams are open for %s: close some, or raise limits.watches", byUser, c.user)
	case kind == streaming && byFlow >= 2*watches:
		return fmt.Errorf("%d watches and streams are open for %s: close some, or raise limits.watches", byFlow, c.flow)
	case kind == grpcCall && byFlow >= reads+writes+2*watches:
		return fmt.Errorf("%d gRPC calls are open for %s: close some, or raise limits.watches", byFlow, c.flow)
	}
	return nil
}

// Limit sets how many read and write requests are served concurrently. Requests in progress
// continue and count toward the new limits.
func (s *Server) Limit(reads, writes int) {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	s.limiter.reads, s.limiter.writes = reads, writes
}

// LimitWatches sets how many watches and streams one user can have open.
func (s *Server) LimitWatches(n int) {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	s.limiter.watches = n
}

// withLimit responds with 429 to a client that exceeds its share. It runs after authentication
// and impersonation, like Kubernetes' API Priority and Fairness.
func (s *Server) withLimit(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, exempt := clientOf(r); !exempt {
			info, _ := request.RequestInfoFrom(r.Context())
			seats := 1
			if info.Verb == "deletecollection" {
				seats = storage.DeleteCollectionWorkers // each worker has one write in progress
			}
			release, err := s.limiter.acquire(c, requestKind(r, info), seats)
			if err != nil {
				s.requestMetrics.rejected.Add(1)
				w.Header().Set("Retry-After", strconv.Itoa(retryAfterSeconds))
				writeStatus(w, apierrors.NewTooManyRequests(err.Error(), retryAfterSeconds).Status())
				return
			}
			defer release()
		}
		h.ServeHTTP(w, r)
	})
}

// withCallLimit bounds a client's open gRPC calls. A call about objects passes withLimit too,
// but only after its message has arrived.
func (s *Server) withCallLimit(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, exempt := clientOf(r); !exempt {
			release, err := s.limiter.acquire(c, grpcCall, 1)
			if err != nil {
				rejectGRPC(w, http.StatusOK, codes.ResourceExhausted, err)
				return
			}
			defer release()
		}
		h.ServeHTTP(w, r)
	})
}
