package apps

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

const (
	// longestQuery is the pause between a connection's rows beyond which its write counts as failed.
	longestQuery = 15 * time.Second
	// longestJob is the time between the starts of two jobs beyond which the second counts as delayed. A job takes 15 seconds.
	longestJob = time.Minute
	// jobTimeout is the time after its start by which a job has reported its end.
	jobTimeout = 25 * time.Second
)

// uptime is in seconds. All hosts of a lab share one kernel.
type uptime float64

// startRecorder serves the URLs at which the pool, the worker and the singleton report. They use no
// volume for that, because a volume would keep Troupe from moving them.
func (s *Set) startRecorder(t *testing.T) netip.AddrPort {
	mux := http.NewServeMux()
	handle := func(pattern string, handler http.HandlerFunc) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			s.mu.Lock()
			defer s.mu.Unlock()
			handler(w, r)
		})
	}
	number := func(r *http.Request, name string) float64 {
		n, err := strconv.ParseFloat(r.PathValue(name), 64)
		if err != nil {
			t.Errorf("an app reported %s: %v", r.URL, err)
		}
		return n
	}

	for i := 1; i <= poolSize; i++ {
		connection := s.addClient(fmt.Sprint("pool connection ", i))
		handle(fmt.Sprintf("/row/%d/{row}", i), func(_ http.ResponseWriter, r *http.Request) {
			if pause := time.Since(connection.succeeded); pause > longestQuery {
				s.record(FailedWrites, "pool: no row for %s", pause.Round(time.Second))
			}
			row := int64(number(r, "row"))
			s.rows[row], connection.succeeded = time.Now(), time.UnixMicro(row)
		})
	}
	handle("/disconnected", func(http.ResponseWriter, *http.Request) { s.record(BrokenConnections, "pool") })

	worker := s.addClient("worker")
	handle("/started/{job}", func(_ http.ResponseWriter, r *http.Request) {
		if job := r.PathValue("job"); !s.finishedJobs[job] { // a repeated report can arrive late
			if pause := time.Since(worker.succeeded); pause > longestJob {
				s.record(DelayedJobs, "worker: no new job for %s", pause.Round(time.Second))
			}
			worker.succeeded = time.Now()
			s.openJobs[job] = worker.succeeded
		}
	})
	handle("/finished/{job}", func(_ http.ResponseWriter, r *http.Request) {
		delete(s.openJobs, r.PathValue("job"))
		s.finishedJobs[r.PathValue("job")] = true
	})

	singleton := s.addClient("singleton")
	handle("/ran/{since}/{until}", func(_ http.ResponseWriter, r *http.Request) {
		singleton.succeeded = time.Now()
		s.recordRun(uptime(number(r, "since")), uptime(number(r, "until")))
	})
	handle("/sidecar-crashes-on", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, s.sidecarCrashesOn) })

	var listener *net.TCPListener
	must.Succeed(t, s.options.Client.In(func() (err error) {
		listener, err = net.ListenTCP("tcp4", &net.TCPAddr{IP: s.options.Client.Addr.AsSlice()})
		return err
	}))
	server := &http.Server{Handler: mux}
	go func() { _ = server.Serve(listener) }() // until Close
	t.Cleanup(func() { _ = server.Close() })
	return netip.MustParseAddrPort(listener.Addr().String())
}

// recordRun notes that a copy of the singleton has run for an interval, of which only the new part is compared.
func (s *Set) recordRun(since, until uptime) {
	known := max(since, s.singletonRuns[since])
	for otherSince, otherUntil := range s.singletonRuns {
		if otherSince != since && otherSince <= until && known < otherUntil {
			s.record(SecondCopies, "singleton: two copies ran for %.0f s", min(until, otherUntil)-max(since, otherSince))
		}
	}
	s.singletonRuns[since] = max(known, until)
}
