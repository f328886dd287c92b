package hang

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// fakeHost has one process, whose times grow by those of perStep with each sample.
type fakeHost struct {
	perStep     sample
	diskStalled bool
	suspend     time.Duration // passes during the second sample
	samples     int
	kills       int
}

func (h *fakeHost) sample(int) sample {
	h.samples++
	if h.samples == 2 {
		time.Sleep(h.suspend)
	}
	s := h.perStep
	s.ran *= time.Duration(h.samples)
	s.queued *= time.Duration(h.samples)
	return s
}

func (h *fakeHost) diskResponds() bool { return !h.diskStalled }

func (h *fakeHost) kill(int, func() int) error {
	h.kills++
	return nil
}

func monitorOn(h host) *Monitor {
	m := NewMonitor("", slog.New(slog.DiscardHandler))
	m.host = h
	return m
}

func respondsAfter(d time.Duration) Process {
	return Process{Name: "helper", PID: func() int { return 7 }, Ping: func(ctx context.Context) error {
		sleep(ctx, d)
		return ctx.Err()
	}}
}

func failsWith(err error) Process {
	p := respondsAfter(0)
	p.Ping = func(context.Context) error { return err }
	return p
}

var asleep = sample{exists: true}

func TestOnlyAHungProcessIsKilled(t *testing.T) {
	spinning := sample{exists: true, runnable: true, ran: step / 4, queued: 4 * step}
	killed := []string{ReasonUnresponsive, ReasonRestarted}
	for name, c := range map[string]struct {
		host    fakeHost
		process Process
		kills   int
		events  []string
	}{
		"healthy":                 {fakeHost{perStep: asleep}, respondsAfter(0), 0, nil},
		"slow":                    {fakeHost{perStep: asleep}, respondsAfter(Timeout - time.Second), 0, []string{ReasonUnresponsive}},
		"silent":                  {fakeHost{perStep: asleep}, respondsAfter(Timeout + 2*step), 1, killed},
		"spinning on a busy host": {fakeHost{perStep: spinning}, respondsAfter(time.Hour), 1, killed},
		"its backlog is full":     {fakeHost{perStep: asleep}, failsWith(syscall.EAGAIN), 1, killed},
		"not listening":           {fakeHost{perStep: asleep}, failsWith(syscall.ECONNREFUSED), 0, nil},
		"exited":                  {fakeHost{}, failsWith(errors.New("unavailable")), 0, nil},
		"the host is suspended":   {fakeHost{perStep: asleep, suspend: time.Hour}, respondsAfter(time.Hour + 3*step), 0, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := monitorOn(&c.host)
				m.Check(t.Context(), c.process)
				var events []string
				for _, e := range m.Events() {
					events = append(events, e.Reason)
				}
				if c.host.kills != c.kills || !slices.Equal(events, c.events) {
					t.Errorf("got %d kills and the events %q, want %d and %q", c.host.kills, events, c.kills, c.events)
				}
			})
		})
	}
}

func TestAnExplainedSilenceIsOnlyReported(t *testing.T) {
	for name, c := range map[string]struct {
		host fakeHost
		want Cause
	}{
		"no CPU time":           {fakeHost{perStep: sample{exists: true, runnable: true}}, Starved},
		"little CPU time":       {fakeHost{perStep: sample{exists: true, ran: time.Millisecond, queued: step}}, Starved},
		"blocked in the kernel": {fakeHost{perStep: sample{exists: true, blocked: true}}, Blocked},
		"a stalled disk":        {fakeHost{perStep: asleep, diskStalled: true}, Blocked},
		"the host's process":    {fakeHost{perStep: asleep}, NotOwned},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, p := monitorOn(&c.host), respondsAfter(time.Hour)
				if c.want == NotOwned {
					p.PID = nil
				}
				time.AfterFunc(time.Hour/2, func() { expectCause(t, m, c.want) })
				m.Check(t.Context(), p)
				if left := m.Unresponsive(); c.host.kills != 0 || len(left) != 0 {
					t.Errorf("after the response: %d kills and the reports %v, want none", c.host.kills, left)
				}
			})
		})
	}
}

func TestTheRestartLimitDelaysAKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &fakeHost{perStep: asleep}
		m, began := monitorOn(h), time.Now()
		time.AfterFunc(killWindow, func() { expectCause(t, m, RestartLimit) })
		for range maxKills + 1 {
			m.Check(t.Context(), respondsAfter(time.Hour))
		}
		if took := time.Since(began); h.kills != maxKills+1 || took < killWindow {
			t.Errorf("got %d kills in %s, want %d in more than %s", h.kills, took, maxKills+1, killWindow)
		}
	})
}

func expectCause(t *testing.T, m *Monitor, want Cause) {
	if got := m.Unresponsive(); len(got) != 1 || got[0].Cause != want {
		t.Errorf("got the reports %v, want one with the cause %d", got, want)
	}
}
