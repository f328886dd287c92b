package apps

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	requestInterval = 2 * time.Second
	// logLineSize makes the few requests to the site log as much as twenty ordinary ones a second.
	logLineSize = 7000
)

// progress is what one client last saw.
type progress struct {
	succeeded time.Time
	err       error
}

func (s *Set) serviceURL(port uint16) string { return e2e.URL(s.options.Nodes()[0], port) }

func (s *Set) get(url string) (string, error) { return e2e.Get(s.options.Client, url) }

// startClients starts the clients that run outside the cluster.
func (s *Set) startClients(t *testing.T) {
	s.repeat(t, "site", FailedRequests, func() error {
		_, err := s.get(s.serviceURL(sitePort) + "?" + strings.Repeat("x", logLineSize))
		if err != nil {
			return errors.New(strings.ReplaceAll(err.Error(), "xx", ""))
		}
		return nil
	})
	s.repeat(t, "uploads", FailedWrites, func() error { return s.addFile(uploadsPort, s.uploads) })
	s.repeat(t, "notes", FailedWrites, func() error { return s.addFile(notesPort, s.notes) })
	for i := range s.options.Nodes() {
		s.repeat(t, fmt.Sprint("exporter ", i+1), FailedHostRequests, func() error {
			_, err := s.get(e2e.URL(s.options.Nodes()[i], exporterPort))
			return err
		})
	}
}

func (s *Set) addClient(name string) *progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clients[name] = &progress{}
	return s.clients[name]
}

// repeat sends requests until the test ends.
func (s *Set) repeat(t *testing.T, name string, failure Harm, request func() error) {
	client := s.addClient(name)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for ; t.Context().Err() == nil; time.Sleep(requestInterval) {
			err := request()
			s.mu.Lock()
			if client.err = err; err == nil {
				client.succeeded = time.Now()
			} else {
				s.record(failure, "%s: %v", name, err)
			}
			s.mu.Unlock()
		}
	})
}

func (s *Set) addFile(port uint16, acknowledged writes) error {
	name := time.Now().UnixMicro()
	reply, err := s.get(s.serviceURL(port) + "cgi-bin/add?" + strconv.FormatInt(name, 10))
	if err != nil {
		return err
	}
	if strings.TrimSpace(reply) != "stored" {
		return fmt.Errorf("the file was not stored: %q", reply)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	acknowledged[name] = time.Now()
	return nil
}

// awaitClients waits until every client has succeeded after a time, and has not failed since.
func (s *Set) awaitClients(t *testing.T, after time.Time) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, "the ordinary apps work", func() (err error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for name, c := range s.clients {
			if c.err != nil || !c.succeeded.After(after) {
				err = errors.Join(err, fmt.Errorf("%s last worked at %s; its error is %v", name, c.succeeded.Format(time.TimeOnly), c.err))
			}
		}
		return err
	})
}
